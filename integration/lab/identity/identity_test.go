//go:build lab

package identity

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/guide"
	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/testenv"
	"github.com/skep-project/skep/internal/wait"
)

func TestMain(m *testing.M) {
	if name := os.Getenv(peerVariable); name != "" {
		fmt.Println("ended:", runPeer(context.Background(), name))
		os.Exit(1)
	}
	lab.Init()
	os.Exit(m.Run())
}

// A swarm has the hosts m1, w1 and w2. Its certificates are valid for a minute.
type swarm struct{ *fixture.Stage }

// newSwarm lets w1 and w2 join with a role.
func newSwarm(t *testing.T, role string) swarm {
	t.Helper()
	s := swarm{fixture.NewHosts(t, "m1", "w1", "w2")}
	s.Must("m1", "ctl swarm init --service-cert-expiry 1m")
	token := strings.TrimSpace(s.Must("m1", "ctl swarm join-token -q "+role))
	for _, name := range []string{"w1", "w2"} {
		s.Must(name, "ctl swarm join --token "+token+" m1:2377 && cp /proc/1/exe /tmp/peer") // the first process of a host is the test program
	}
	return s
}

func (s swarm) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

// followGuide runs the commands after some words of the guide. See [guide.Code] for the changes.
func (s swarm) followGuide(words string, changes ...string) {
	s.Helper()
	code, err := guide.Code("../../../docs/how-to/service-identity.md", words, changes...)
	s.must(err)
	s.Must("m1", "set -e; cd /tmp\n"+code)
}

func (s swarm) createDatabase() {
	s.must(s.Lab.PushImages(s.Ctx, "postgres"))
	s.followGuide("## PostgreSQL without a password", "--name db=--name db --update-monitor 1s")
	s.followGuide("stands for your application", "--init=--init --update-monitor 1s")
}

// startPeers runs the server on w1, and the clients on w2.
func (s swarm) startPeers(clients ...string) {
	const create = `ctl service create -q --name %s --env ` + peerVariable + `=%[1]s --constraint node.hostname==%s --network peers --identity --user 1000 --read-only ` +
		`--update-monitor 1s --mount type=bind,source=/tmp/peer,target=/peer,readonly alpine /peer`
	s.Must("m1", "ctl network create peers && "+fmt.Sprintf(create, "server", "w1"))
	for _, name := range clients {
		s.Must("m1", fmt.Sprintf(create, name, "w2"))
		s.Until("m1", "ctl service logs --raw "+name, "ok ")
	}
}

// A tally counts the lines of a client.
type tally struct {
	worked int
	failed []string
	// seen has the different values of each word after "ok".
	seen [3]map[string]bool
}

func (s swarm) tally(client string) tally {
	s.Helper()
	r, err := s.Hosts["m1"].Shell(s.Ctx, "ctl service logs --raw "+client)
	s.must(err)
	t := tally{seen: [3]map[string]bool{{}, {}, {}}}
	for line := range strings.Lines(r.Stdout) {
		words := strings.Fields(line)
		if len(words) == 0 || words[0] != "ok" {
			t.failed = append(t.failed, line)
			continue
		}
		t.worked++
		for i, word := range words[1:] {
			t.seen[i][word] = true
		}
	}
	return t
}

// await returns the first tally for which done holds.
func (s swarm) await(client string, done func(tally) bool) tally {
	s.Helper()
	for {
		if t := s.tally(client); done(t) {
			return t
		}
		if !wait.Sleep(s.Ctx, time.Second) {
			s.Fatalf("%s: %v", client, context.Cause(s.Ctx))
		}
	}
}

// noneFails waits until a client has connected again, and checks all its connections.
func (s swarm) noneFails(client string) {
	s.Helper()
	before := s.tally(client).worked
	t := s.await(client, func(t tally) bool { return t.worked > before+5 || len(t.failed) > 0 })
	s.Logf("%s: %d connections have worked and %d failed, with %d certificates of the client and %d of the server", client, t.worked, len(t.failed), len(t.seen[0]), len(t.seen[1]))
	if len(t.failed) > 0 {
		s.Errorf("%s: the first failure: %s", client, t.failed[0])
	}
}

func (s swarm) restartDaemon(host string) {
	s.must(errors.Join(s.Hosts[host].KillDaemon(s.Ctx), s.Hosts[host].StartDaemon(s.Ctx)))
	s.Until("m1", `ctl service cert ls --format '{{.State}}' | grep -v valid`, "")
}

func TestTheGuide(t *testing.T) {
	s := newSwarm(t, "worker")
	s.createDatabase()
	const ask = `psql -Atc 'SELECT current_user'`
	s.Must("m1", "ctl exec web.1 "+ask, "web")
	s.Must("m1", "ctl service run web "+ask, "web")
	s.MustExit("m1", "ctl exec api.1 "+ask, 2, `certificate authentication failed for user "web"`)
	s.MustExit("m1", "ctl exec -e PGUSER=postgres -e PGSSLCERT=none web.1 "+ask, 2, "no pg_hba.conf entry")

	s.startPeers("client")
	s.restartDaemon("w1")
	s.noneFails("client")

	s.followGuide("## Replace the keys", "--rotate=--rotate --now")
	s.Until("m1", `[ "$(ctl exec web.1 cat /run/identity/ca.crt)" = "$(ctl swarm service-ca)" ] && ctl exec web.1 `+ask, "web")
	s.await("client", func(t tally) bool { return len(t.seen[2]) == 2 })

	s.Must("m1", `cp $(command -v ctl) /tmp/ctl && ctl team create --allow bind=/tmp/ctl:ro --constraint node.role==manager blog`)
	s.followGuide("### The swarm itself")
	s.Must("m1", `ctl service create -q --name blog_deploy --update-monitor 1s --init --mount type=bind,source=/tmp/ctl,target=/ctl,readonly `+
		`--identity-opt login=true --identity-token name=swarm,audience=$(ctl issuer ls --format '{{.Audience}}') alpine sleep 3600`)
	s.Must("m1", `ctl exec blog_deploy.1 sh -c "ctl login && ctl service cert ls && ctl logout"`, "blog_deploy.1")
	// Jobs from before the option login bring their own ctl, token and address.
	s.Must("m1", `ctl exec blog_deploy.1 sh -c "/ctl login --token-file /run/identity/tokens/swarm $(ctl issuer ls --format '{{.Address}}') && /ctl service cert ls"`, "blog_deploy.1")
}

func newLongSwarm(t *testing.T, role string) swarm {
	t.Helper()
	testenv.Long(t)
	return newSwarm(t, role)
}

func TestRenewalsAndARestartOfTheDaemonFailNoConnection(t *testing.T) {
	s := newLongSwarm(t, "worker")
	s.startPeers("client")
	for certificates := 2; certificates <= 4; certificates++ {
		s.await("client", func(t tally) bool { return min(len(t.seen[0]), len(t.seen[1])) >= certificates })
		s.restartDaemon("w1")
	}
	s.noneFails("client")
}

func TestTheLossOfTheOnlyManagerFailsNoConnection(t *testing.T) {
	s := newLongSwarm(t, "worker")
	s.startPeers("client")
	m := s.Hosts["m1"]
	s.must(m.Kill())
	wait.Sleep(s.Ctx, 100*time.Second) // the length of the fault: longer than a certificate is valid
	s.must(errors.Join(m.Boot(s.Ctx), m.StartDaemon(s.Ctx)))
	s.Until("m1", `ctl service cert ls --format '{{.State}}' | xargs`, "valid valid")
	s.noneFails("client")
	if t := s.tally("client"); t.worked < 300 {
		s.Errorf("only %d connections in 100 seconds", t.worked)
	}
}

func TestARotationFailsNoConnection(t *testing.T) {
	s := newLongSwarm(t, "manager")
	s.createDatabase()
	s.startPeers("client", "stubborn")
	s.Must("m1", `ctl service update -q --args "sh -c 'while sleep 0.3; do cd -P /run/identity/..data; PGSSLCERT=tls.crt PGSSLKEY=tls.key psql -c SELECT >/dev/null && echo ok || echo failed; done'" web`)
	s.followGuide("## Replace the keys")
	before := s.await("client", func(t tally) bool { return len(t.seen[2]) == 2 })
	s.await("client", func(t tally) bool { return len(t.seen[0]) >= len(before.seen[0])+2 })
	for _, client := range []string{"client", "stubborn", "web"} {
		s.noneFails(client)
	}
}
