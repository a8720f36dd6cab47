//go:build lab

package backups

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/guide"
	"github.com/skep-project/skep/integration/internal/lab"
)

func TestMain(m *testing.M) {
	lab.Init()
	os.Exit(m.Run())
}

const diskSize = 4 << 30

// A swarm has one manager, on which the commands run in /tmp.
type swarm struct {
	*fixture.Stage
	manager string
	store   *lab.Store
}

// newSwarm creates a swarm of the manager dev01 and the workers. Each has its own disk, because a backup needs a tenth of it free.
func newSwarm(t *testing.T, createDisk func(*lab.Host, int64) error, workers ...string) *swarm {
	t.Helper()
	s := &swarm{Stage: fixture.NewHostsWithoutPower(t, append(workers, "dev01")...), manager: "dev01"}
	s.Ctx, s.Patience = t.Context(), 3*time.Minute
	for _, h := range s.Hosts {
		s.check(createDisk(h, diskSize))
	}
	s.Boot()
	var err error
	s.store, err = s.Lab.StartStore(s.Ctx)
	s.check(err)
	s.do("ctl swarm init\nprintf '" + lab.StoreLogin + "' >s3.env")
	token := s.do("ctl swarm join-token -q worker")
	for _, name := range workers {
		s.Must(name, "ctl swarm join --token "+token+" dev01:2377")
	}
	return s
}

// pack returns files of the operator for newHost.
func (s *swarm) pack(names string) string {
	s.Helper()
	return s.do("tar -cz " + names + " | base64 -w0")
}

// newHost starts a host outside the swarm with the packed files. The commands of the result run there.
func (s *swarm) newHost(name, files string) *swarm {
	s.Helper()
	h, err := s.Lab.Host(name)
	s.check(err)
	s.Hosts[name] = h
	s.check(h.CreateDisk(diskSize), h.Boot(s.Ctx), h.StartDaemon(s.Ctx))
	s.Until(name, "ctl info", "Swarm: inactive")
	other := &swarm{Stage: s.Stage, manager: name, store: s.store}
	other.do("echo " + files + " | base64 -d | tar -xz")
	return other
}

func (s *swarm) check(errs ...error) {
	s.Helper()
	if err := errors.Join(errs...); err != nil {
		s.Fatal(err)
	}
}

// inTmp keeps files and contexts out of the home directory, which lab hosts share with the machine.
const inTmp = "cd /tmp; export XDG_CONFIG_HOME=/tmp; "

// do runs commands on the manager, which must all succeed.
func (s *swarm) do(script string, want ...string) string {
	s.Helper()
	return strings.TrimSpace(s.Must(s.manager, "set -e; "+inTmp+script, want...))
}

func (s *swarm) refused(script string, want ...string) {
	s.Helper()
	s.MustExit(s.manager, inTmp+script, 1, want...)
}

// typed runs a section of a guide, and answers its questions with yes. See [guide.Code] for the changes.
func (s *swarm) typed(page, section string, changes ...string) string {
	s.Helper()
	code, err := guide.Code("../../../docs/how-to/"+page+".md", section, changes...)
	s.check(err)
	return s.do("PASSWORD=secret; yes | (\n" + code + "\n) 2>&1")
}

// storeAt returns the change that makes the guide use a location.
func storeAt(location string) string { return "s3:s3.example.com/backups=" + location }

// backUp creates the job for the volume db as the guide says. No scheduled run disturbs the test.
func (s *swarm) backUp(location string) string {
	s.Helper()
	return s.typed("volume-backups", "## Back up a volume", storeAt(location), "@hourly="+distantSchedule())
}

func distantSchedule() string { return "'" + fixture.DistantSchedule() + "'" }

// quickly are flags that save the waits of a service.
const quickly = " -q --update-monitor 100ms --stop-grace-period 100ms "

// createNotes creates the service db on a node. Its only data is the file /data/note.
func (s *swarm) createNotes(node, flags string) {
	s.Helper()
	s.do(`ctl volume create --opt pin=true --node ` + node + ` db
ctl service create` + quickly + flags + ` --name db --mount source=db,target=/data alpine sleep 1d`)
	s.write("first")
}

func (s *swarm) write(note string) {
	s.Helper()
	s.do("ctl exec db.1 sh -c 'echo " + note + " >/data/note; sync'")
}

// awaitNote waits until the service runs on a node, and checks its data.
func (s *swarm) awaitNote(node, note string) {
	s.Helper()
	s.Until(s.manager, `ctl service ps db -f desired-state=running --format '{{.Node}} {{.CurrentState}}'`, node+" Running")
	s.do("ctl exec db.1 cat /data/note", note)
}
