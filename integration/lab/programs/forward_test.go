//go:build lab

package programs

import (
	"errors"
	"os"
	"testing"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/guide"
	"github.com/skep-project/skep/internal/testenv"
)

// The laptop is not in the swarm.
func TestPsqlReachesAPrivateDatabaseFromARemoteContextAcrossAnUpdate(t *testing.T) {
	testenv.Long(t)
	testenv.Need(t, "psql")
	s := &swarm{Stage: fixture.NewSwarm(t, "m1", "laptop")}
	if err := s.Lab.PushImages(s.Ctx, "postgres"); err != nil {
		t.Fatal(err)
	}
	s.Must("m1", "PASSWORD=first\n"+s.commands("## Create the database", "--name db=--name db --update-monitor 1s"))
	const (
		anna = "export XDG_CONFIG_HOME=/run/anna PGPASSWORD=first\n"
		psql = anna + "psql -h 127.0.0.1 -p 15432 -U postgres -At "
	)
	s.Must("m1", "ctl user create anna --role operator -o /run/anna.ctx")
	file, err := os.ReadFile(s.Hosts["m1"].MachinePath("/run/anna.ctx"))
	if err := errors.Join(err, os.WriteFile(s.Hosts["laptop"].MachinePath("/run/anna.ctx"), file, 0o600)); err != nil {
		t.Fatal(err)
	}
	s.Must("laptop", anna+"ctl context create prod --from /run/anna.ctx && ctl context use prod")
	code, err := guide.Code("../../../docs/how-to/look-into-a-task.md", "## Connect to a port")
	if err != nil {
		t.Fatal(err)
	}
	s.Must("laptop", anna+"{\n"+code+"\n} >/tmp/forward 2>&1 &")
	s.Until("laptop", "cat /tmp/forward", "127.0.0.1:15432 -> db:5432")
	s.Must("laptop", psql+`-c 'CREATE TABLE n AS SELECT generate_series(1, 100000)'`)
	s.Must("laptop", psql+`-c 'SELECT 6*7' -c 'SELECT pg_sleep(3600)' >/tmp/open 2>&1 &`)
	s.Until("laptop", "cat /tmp/open", "42")
	s.Must("laptop", anna+"ctl service update -q --force db")
	s.Until("laptop", "cat /tmp/open", "connection to server was lost")
	s.Must("laptop", psql+`-c 'TABLE n' | wc -l`, "100000")
	s.Until("m1", `ctl audit ls --action Forward --format '{{.Who}} {{.Objects}}'`, "anna task db.1 (asked to connect to port 5432), node m1")
	s.Log(s.Must("laptop", "cat /tmp/forward"))
}
