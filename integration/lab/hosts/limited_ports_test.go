//go:build lab

package hosts

import (
	"fmt"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/fixture"
)

func TestALimitedPortStaysClosedThroughUpdatesAndRollbacks(t *testing.T) {
	s := fixture.NewHosts(t, "m1", "w1", "office")
	s.Patience = time.Minute
	manager, worker, office := s.Hosts["m1"].Address(), s.Hosts["w1"].Address(), s.Hosts["office"].Address()
	s.Must("m1", "ctl swarm init")
	s.Must("w1", fmt.Sprintf("ctl swarm join --token %s %s:2377", s.Must("m1", "ctl swarm join-token -q worker | tr -d '\\n'"), manager))
	s.Must("m1", "ctl service create -q --no-resolve-image --name client --constraint node.role==worker alpine sleep 1d")
	s.Must("m1", "ctl service create -q --no-resolve-image --name db --constraint node.role==manager --stop-grace-period 0s --update-monitor 1s --health-tcp 80 "+
		"--publish 5432:80 --publish published=5433,target=80,mode=host alpine sh -c 'mkdir /www && echo served >/www/page && exec httpd -f -h /www'")
	ports := []string{fmt.Sprint(manager, ":5432"), fmt.Sprint(manager, ":5433"), fmt.Sprint(worker, ":5432")}
	expect := func(host, want string) {
		t.Helper()
		for _, port := range ports {
			s.Until(host, "curl -sS -m 2 http://"+port+"/page || echo exit $?", want)
		}
	}
	const served, refused = "served", "exit 7"
	expect("office", served)

	limit := func(from any) string {
		return fmt.Sprintf("ctl service update -q --publish-add published=5432,target=80,from=%s --publish-add published=5433,target=80,mode=host,from=%[1]s db", from)
	}
	s.Must("m1", limit(worker))
	s.Must("m1", "ctl service rollback -q db 2>&1", "a rollback does not change the clients")
	s.Must("m1", "ctl service update -q --publish-add 5432:80 db 2>&1", "from=all")
	expect("w1", served)
	expect("office", refused)
	for _, port := range ports {
		s.Must("m1", "ctl exec client timeout 5 wget -Y off -qO- http://"+port+"/page 2>&1 || true", "Connection refused")
	}
	s.Must("m1", "ctl explain db", fmt.Sprintf("only %s can connect to ports 5432, 5433", worker))
	s.Must("w1", "ctl network check")

	s.Must("m1", limit(office))
	expect("office", served)
	expect("w1", refused)
}
