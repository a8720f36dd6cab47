//go:build lab

package suppliers

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/testenv"
)

func TestAnUpdateBehindTraefikLosesNoRequest(t *testing.T) {
	testenv.Long(t)
	s := newSwarm(t, "traefik")
	defer s.logOnFailure("traefik")
	flags := strings.Fields(s.do(s.code("docker-command", "## Programs in containers") + `echo "$SKEP_FLAGS"`))
	s.check(s.Lab.PushImages(s.Ctx, "nginx"), s.Hosts["m1"].StopDaemon(s.Ctx), s.Hosts["m1"].StartDaemon(s.Ctx, flags...))
	s.Until("m1", "ctl node ls", "Leader")
	s.do("ctl network create front\n" + s.code("docker-command", "Mount the directory of the socket", "m1$ =", realTraefik+" --api.insecure"))
	const servers = "ctl exec traefik.1 wget -qO- 127.0.0.1:8080/api/http/services/web@swarm 2>&1"
	for _, lbswarm := range []string{"true", "false"} {
		s.do(s.code("rolling-updates", "## Updates behind Traefik", "true="+lbswarm))
		s.do("ctl service scale web=3") // one task is on the node of Traefik
		awaitPoll := func() {
			addresses := "for slot in 1 2 3; do ctl exec web.$slot hostname -i; done"
			if lbswarm == "true" {
				addresses = "ctl exec traefik.1 nslookup -type=a web. | awk '/^Address/ {last = $2} END {print last}'"
			}
			for address := range strings.FieldsSeq(s.do(addresses)) {
				s.Until("m1", servers, "http://"+address+":80")
			}
		}
		awaitPoll()
		s.underLoad("http://shop.example.com/", nil, func() {
			s.do("ctl service update -q --env-add STEP=next web; ctl service rollback -q web")
			awaitPoll()
		})
		s.do("ctl service rm web")
	}
}
