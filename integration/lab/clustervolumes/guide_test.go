//go:build lab

package clustervolumes

import (
	"testing"

	"github.com/skep-project/skep/integration/internal/csidriver"
	"github.com/skep-project/skep/integration/internal/guide"
	"github.com/skep-project/skep/internal/testenv"
)

// follow runs the first block of the guide after words. See [guide.Code] for the changes.
func (s *swarm) follow(words string, changes ...string) {
	s.Helper()
	code, err := guide.Code("../../../docs/how-to/cluster-volumes.md", words, changes...)
	s.check(err)
	s.do("DRIVER=" + csidriver.Name + "\n" + code)
}

func TestAVolumeFollowsItsWriterThroughADrainAndAFailover(t *testing.T) {
	s := newSwarm(t, "m1", "w1", "w2")
	s.startDriver()
	first := s.startWriter("data", "--required-bytes 20G --failover")
	s.do("ctl volume ls --cluster", "attached", first, "data.1")

	s.drain(first)
	second := s.writes("data", first)
	s.activate(first)
	s.wantViolations()

	s.check(s.Lab.Isolate(s.Ctx, s.Hosts[second]))
	s.writes("data", second)
	s.allowForcedDetach(second)
	s.check(s.Lab.Heal(s.Ctx))
	s.awaitOnlyOn("data", first)
	s.remove("data")
}

// insert commits a row in a database, which must then have this many.
func (s *swarm) insert(service, want string) {
	s.Helper()
	s.Until("m1", "ctl exec "+service+".1 pg_isready -h 127.0.0.1", "accepting connections")
	got := s.do("ctl exec " + service + ".1 psql -qAt -U postgres -c 'CREATE TABLE IF NOT EXISTS t (); INSERT INTO t DEFAULT VALUES; SELECT count(*) FROM t'")
	if got != want {
		s.Fatalf("%s has %s rows, want %s", service, got, want)
	}
}

func TestPostgreSQLKeepsItsRows(t *testing.T) {
	testenv.Long(t)
	s := newSwarm(t, "m1", "w1", "w2")
	s.check(s.Lab.PushImages(s.Ctx, "postgres"))
	s.startDriver()
	s.do("ctl node update --availability pause m1")
	s.step("through the guide", wholeGuide)
	s.step("with a user namespace through a drain", withUserNamespace)
}

// wholeGuide leaves out NFS, which lab hosts lack.
func wholeGuide(s *swarm) {
	const untagged = ""
	s.follow("## Run PostgreSQL on a volume")
	s.insert("db", "1")
	first := s.hostOf("db", "")
	s.drain(first)
	second := s.hostOf("db", first)
	s.insert("db", "2")
	s.activate(first)

	s.check(s.Hosts[second].Kill())
	s.Until("m1", "ctl explain db", "ctl volume detach data")
	s.follow("## When a host dies")
	s.hostOf("db", second)
	s.insert("db", "3")
	s.powerOn(second)

	s.follow("Skep can do this automatically")
	s.check(s.Hosts[first].Kill())
	s.hostOf("db", first)
	s.insert("db", "4")
	s.powerOn(first)

	s.follow("## Grow the volume")
	s.Until("m1", "ctl exec db.1 df -h /var/lib/postgresql/data", " 40.0G ")
	s.stored(untagged)
	s.follow("## Delete the volume")
	s.wantDeleted(untagged)
}

func withUserNamespace(s *swarm) {
	s.createVolume("private", "")
	s.do("ctl service create" + quickly + "--name private --exclusive --userns private --env POSTGRES_HOST_AUTH_METHOD=trust " +
		"--mount type=cluster,source=private,target=/var/lib/postgresql/data postgres:17")
	s.insert("private", "1")
	first := s.hostOf("private", "")
	s.drain(first)
	s.awaitOnlyOn("private", s.hostOf("private", first))
	s.insert("private", "2")
	s.do("ctl exec private.1 cat /proc/self/uid_map", " 65536")
	s.activate(first)
	s.remove("private")
}
