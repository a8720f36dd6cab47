//go:build lab

package failover

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/guide"
	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/testenv"
)

const (
	page    = "../../../docs/how-to/postgresql-ha.md"
	example = "../../../examples/postgresql-ha"
	// members are the services with pinned volumes.
	members = "pg_db pg_etcd"
)

// The roles of the members, as "patronictl list" prints them.
const primary, standby, replica = "Leader", "Sync Standby", "Replica"

// postgres is the stack of the guide, with a client on each host.
type postgres struct{ *swarm }

// newPostgres deploys the stack and connects the clients, as the guide says.
func newPostgres(tb testing.TB) *postgres {
	tb.Helper()
	image := testenv.Built(tb, "SKEP_PATRONI")
	p := &postgres{newSwarm(tb, example)}
	defer func() {
		if tb.Failed() {
			p.logState()
		}
	}()
	// Two entrypoints give the versions different digests. Both only run their arguments.
	p.check(p.Lab.PushRootFS(p.Ctx, image, "/usr/bin/env", "example/postgres-ha:1"), p.Lab.PushRootFS(p.Ctx, image, "/bin/env", "example/postgres-ha:2"))

	p.typed("and deploy it there")
	p.do(p.code("ask Patroni"), primary)
	p.typed("## Connect a client")
	p.do(`ctl exec pg_db.1 psql service=primary -c '\c app' -c 'SET ROLE app' -c 'CREATE TABLE rows (id text PRIMARY KEY)'`)
	p.do("ctl config create writer.py " + p.Share(p.admin, "testdata/writer.py"))
	p.typed("Replace the last line", "--name app=--name app --config writer.py "+clientFlags, "sleep 3650d=python3 /writer.py")
	p.awaitComplete()
	p.awaitWrites()
	return p
}

// createBackupJobs continues the guide.
func (p *postgres) createBackupJobs() {
	p.Helper()
	store, err := p.Lab.StartStore(p.Ctx)
	p.check(err)
	p.do("printf '" + lab.S3Login + "' >s3.env; openssl rand -hex 32 >backup.key")
	p.typed("## Back up", "s3:s3.example.com/backups="+store.S3, "@hourly='"+fixture.DistantSchedule()+"'")
}

// code returns the block of the guide after words. See [guide.Code] for the changes.
func (p *postgres) code(words string, changes ...string) string {
	p.Helper()
	code, err := guide.Code(page, words, changes...)
	p.check(err)
	return strings.ReplaceAll(code, "registry.example.com/", "example/")
}

// typed runs a block of the guide, and returns the last line of its output.
func (p *postgres) typed(words string, changes ...string) string {
	p.Helper()
	out := p.do(p.code(words, changes...))
	return out[strings.LastIndex(out, "\n")+1:]
}

// exec returns the beginning of a command that runs in the member on the admin's host.
func (p *postgres) exec() string {
	p.Helper()
	return "ctl exec " + p.taskOn(p.admin, "pg_db") + " "
}

// tasksByRole returns the task that has each role, once each role has a running member.
func (p *postgres) tasksByRole() (tasks map[string]string) {
	p.Helper()
	list := p.exec() + "patronictl list --format json"
	p.await(func() error {
		out, err := p.output(list)
		if err != nil {
			return err
		}
		var all []struct{ Member, Role, State string }
		if err := json.Unmarshal([]byte(out), &all); err != nil {
			return fmt.Errorf("%q: %w", out, err)
		}
		tasks = map[string]string{}
		for _, m := range all {
			if m.State == "running" || m.State == "streaming" {
				tasks[m.Role] = "pg_db." + strings.TrimPrefix(m.Member, "db")
			}
		}
		if slices.Contains([]string{tasks[primary], tasks[standby], tasks[replica]}, "") {
			return fmt.Errorf("got the members %s, want a running one in each role", out)
		}
		return nil
	})
	return tasks
}

// hostWith returns the host of the member with a role.
func (p *postgres) hostWith(role string) string {
	p.Helper()
	return p.hostOf(p.tasksByRole()[role])
}

func (p *postgres) awaitComplete() {
	p.Helper()
	p.awaitOutput("ctl service ls --format '{{.Name}} {{.Replicas}}' | grep -E '^(app|pg_db|pg_etcd|pg_proxy) '", 4, " 3/3")
	// A task that has just failed still counts, until it has missed three checks.
	p.awaitOutput(p.exec()+`psql service=primary -Atc 'SELECT state FROM pg_stat_replication'`, 2, "streaming")
	p.tasksByRole()
}

func (p *postgres) storedRows() []string {
	p.Helper()
	out, err := p.output(p.exec() + `psql 'service=primary dbname=app' -Atc 'SELECT id FROM rows'`)
	p.check(err)
	return strings.Fields(out)
}
