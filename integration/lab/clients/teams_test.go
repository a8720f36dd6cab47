//go:build lab

package clients

import (
	"cmp"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/guide"
	"github.com/skep-project/skep/internal/testenv"
)

const teamsGuide = "../../../docs/how-to/teams.md"

// TestTwoTeamsDeployAsTheirGuideSays runs the commands of the guide with alpine in place of Traefik's image. Traefik's provider
// then finds the routes, and the container calls their servers.
func TestTwoTeamsDeployAsTheirGuideSays(t *testing.T) {
	testenv.Long(t)
	docker := testenv.Built(t, "SKEP_DOCKER")
	s := fixture.NewHosts(t, "m1", "w1", "desk")
	flags, err := guide.Code(teamsGuide, "## Start Traefik")
	if err = cmp.Or(err, s.Lab.PushImages(s.Ctx, "nginx")); err != nil {
		t.Fatal(err)
	}
	s.Must("m1", "ctl swarm init")
	restart(s, "m1", strings.Fields(s.Must("m1", flags+`echo "$SKEP_FLAGS"`)))
	s.Until("m1", "ctl node ls", "Leader")
	s.Must("w1", "ctl swarm join --token "+strings.TrimSpace(s.Must("m1", "ctl swarm join-token -q worker"))+" m1:2377")
	s.Until("m1", "ctl node ls --filter name=w1", "Ready")

	home := "cd /tmp; export XDG_CONFIG_HOME=/tmp/config DOCKER_CONFIG=/tmp/docker PATH=$PATH:" + filepath.Dir(s.Share("desk", docker)) + "; "
	typeTeamsGuide(s, home)
	checkRoutes(s)

	const asBank = "docker -H unix:///tmp/bank.sock "
	tasks := s.Must("m1", "ctl service ps -q shop_web bank_web")
	s.Must("desk", home+"ctl stack deploy -c shop.yml shop && "+asBank+"stack deploy --detach=false -c bank.yml bank")
	if now := s.Must("m1", "ctl service ps -q shop_web bank_web"); now != tasks {
		t.Errorf("after the deployment of unchanged files, the tasks are %q, want %q", now, tasks)
	}
	for _, tt := range [][2]string{
		{asBank + "volume create bank_data", "bank_data"}, {asBank + "volume inspect -f '{{.Status.Node}}' bank_data", "w1"}, {asBank + "volume create", "bank_"},
		{asBank + "exec bank_web.1 echo inside", "inside"}, {asBank + "service logs bank_web", "GET /"}, {asBank + "inspect bank_web.1", "running"},
		{asBank + "stats --no-stream bank_web.1", "512MiB"}, {asBank + "system df", "Volumes"}, {asBank + "stack rm bank", "bank_web"},
		{"ctl exec shop_web.1 echo inside", "inside"}, {"ctl cp shop.yml shop_web.1:/tmp && ctl cp shop_web.1:/tmp/shop.yml copy && cat copy", "services"},
		{"ctl service logs shop_web", "GET /"}, {"ctl top shop_web.1", "nginx"}, {"ctl stats --no-stream", "shop_web.1"}, {"ctl explain shop_web", "shop_web"},
		{"ctl volume create shop_data", "shop_data"}, {"ctl volume rm shop_data", "shop_data"}, {"ctl stack rm shop", "shop_web"},
	} {
		s.Must("desk", home+tt[0], tt[1])
	}
}

// typeTeamsGuide runs each command after home. If the guide shows its output, that must be the same.
func typeTeamsGuide(s *fixture.Stage, home string) {
	text, err := os.ReadFile(teamsGuide)
	if err != nil {
		s.Fatal(err)
	}
	page := strings.NewReplacer("\\\n", "", "traefik:v3", "alpine sh -c 'exec sleep 1d' traefik").Replace(string(text))
	end := regexp.MustCompile("(?m)^(\\w+\\$ |```)")
	for _, c := range guide.Commands(page) {
		_, page, _ = strings.Cut(page, c.Line+"\n")
		want := page[:end.FindStringIndex(page)[0]]
		if _, name, imports := strings.Cut(c.Line, " --from "); imports {
			data, err := os.ReadFile(s.Hosts["m1"].MachinePath("/tmp/" + name))
			if err = cmp.Or(err, os.WriteFile(s.Hosts[c.Host].MachinePath("/tmp/"+name), data, 0o600)); err != nil {
				s.Fatal(err)
			}
		}
		if line, inBackground := strings.CutSuffix(c.Line, " &"); inBackground {
			s.Must(c.Host, home+"nohup "+line+" >serve 2>&1 </dev/null &")
			s.Until(c.Host, "cat /tmp/serve", "serving")
		} else if want == "" {
			s.Must(c.Host, home+c.Line)
		} else if r := s.Run(c.Host, home+c.Line); r.Stderr+r.Stdout != want {
			s.Errorf("%s: output %q, and the guide has %q", c.Line, r.Stderr+r.Stdout, want)
		}
	}
}

// checkRoutes checks that the proxy reaches the server of each team, and that the other team does not.
func checkRoutes(s *fixture.Stage) {
	routes := s.Must("m1", s.Share("m1", testenv.Built(s, "SKEP_CLIENTS", "traefik"))+" /run/skep/docker/docker.sock",
		"router shop-web Host(`shop.example.com`)", "router bank-web Host(`bank.example.com`)")
	for team, other := range map[string]string{"shop": "bank", "bank": "shop"} {
		server := regexp.MustCompile(team + `-web (http://\S+)`).FindStringSubmatch(routes)
		if server == nil {
			s.Fatalf("Traefik has no server of team %s", team)
		}
		s.Until("m1", "ctl exec traefik.1 wget -qO- "+server[1], "nginx")
		s.Must("m1", "ctl exec "+other+"_web.1 sh -c 'timeout 2 wget -qO- "+server[1]+" || echo unreachable'", "unreachable")
	}
}
