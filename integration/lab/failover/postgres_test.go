//go:build lab

package failover

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/integration/internal/patroni"
	"github.com/skep-project/skep/internal/testenv"
)

// members are the services with pinned volumes.
const members = "pg_db pg_etcd"

// The roles of the members.
const primary, standby, replica = patroni.Primary, patroni.Standby, patroni.Replica

// postgres is the stack of the guide, with a client on each host.
type postgres struct{ *swarm }

// newPostgres deploys the stack and connects the clients, as the guide says.
func newPostgres(tb testing.TB) *postgres {
	tb.Helper()
	image := testenv.Built(tb, "SKEP_PATRONI")
	p := &postgres{newSwarm(tb, patroni.Example)}
	defer func() {
		if tb.Failed() {
			p.logState()
		}
	}()
	p.check(patroni.PushImages(p.Ctx, p.Lab, image))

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

// code returns the block of the guide after words. See [patroni.Code] for the changes.
func (p *postgres) code(words string, changes ...string) string {
	p.Helper()
	code, err := patroni.Code(words, changes...)
	p.check(err)
	return code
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
	list := p.exec() + patroni.ListMembers
	p.await(func() error {
		out, err := p.output(list)
		if err != nil {
			return err
		}
		tasks, err = patroni.TasksByRole(out)
		return err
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
	p.awaitOutput(p.exec()+patroni.ListStandbys, 2, "streaming")
	p.tasksByRole()
}

func (p *postgres) storedRows() []string {
	p.Helper()
	out, err := p.output(p.exec() + `psql 'service=primary dbname=app' -Atc 'SELECT id FROM rows'`)
	p.check(err)
	return strings.Fields(out)
}
