//go:build lab

package production

import (
	"os"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/integration/internal/patroni"
)

// memberLimit is the time in which a member that has returned follows the primary again, or a new one has copied the database.
const memberLimit = 90 * time.Second

// typedForPatroni runs a block of the guide "Highly available PostgreSQL" as an admin, and returns the last line of its output.
func (s *swarm) typedForPatroni(words string, changes ...string) string {
	s.Helper()
	code, err := patroni.Code(words, changes...)
	s.check(err)
	out := s.on(s.admin, "mkdir -p pg; cd pg\n"+s.values.Replace(code))
	return out[strings.LastIndex(out, "\n")+1:]
}

// deployReplicatedDatabase deploys the stack "pg" with its backups, and gives the team the stack file that uses it.
func (s *swarm) deployReplicatedDatabase() {
	s.check(os.CopyFS(s.Hosts[s.admin].MachinePath(folder+"/pg"), os.DirFS(patroni.Example)))
	s.typedForPatroni("and deploy it there")
	s.typedFrom(availabilityPage, s.admin, "let the application log in")
	s.on(s.admin, "cp shop-s3.env pg/s3.env; cp backup.key pg")
	s.typedForPatroni("## Back up", "s3.example.com/backups=https://s3.example.com/shop-backups")
	s.on(desk, "cp shop-replicated.yml shop.yml")
}

// inMember returns the beginning of a command that runs in the member on the admin's host.
func (s *swarm) inMember() string {
	return "ctl exec $(" + patroni.TaskOn(s.admin, "pg_db") + ") "
}

// hostWith returns the host of the member with a role, once each role has a running member.
func (s *swarm) hostWith(role string) string {
	s.Helper()
	var tasks map[string]string
	s.within(memberLimit, func() error {
		r, err := s.Hosts[s.admin].Exec(s.Ctx, "timeout", "30", "sh", "-c", s.inMember()+patroni.ListMembers)
		if err == nil {
			tasks, err = patroni.TasksByRole(r.Stdout)
		}
		return err
	})
	return s.do(patroni.HostOf(tasks[role]))
}

// awaitMembers waits until all tasks of the stack "pg" are available, and both standbys follow the primary.
func (s *swarm) awaitMembers() {
	s.Helper()
	s.prints(memberLimit, "ctl service ls --format '{{.Name}} {{.Replicas}}' | grep -cE '^pg_(db|etcd|proxy) 3/3'", "3\n")
	// A task that has just failed still counts, until it has missed three checks.
	s.prints(memberLimit, s.inMember()+patroni.ListStandbys+" | grep -c streaming", "2\n")
}

// replaceMember loses a host for good, and follows "Replace a lost host" in the guide of the database.
func (t *trial) replaceMember(host string) {
	volumeOf := func(service string) string { return strings.Replace(t.do(patroni.TaskOn(host, service)), ".", "-", 1) }
	volumes := []string{"pg_db-3=" + volumeOf("pg_db"), "pg_etcd-3=" + volumeOf("pg_etcd")}
	t.cutPower(host)
	t.join(spare, t.typedForPatroni("Give up the two volumes", "dev03="+host))
	t.nodes[slices.Index(t.nodes, host)] = spare
	t.awaitMembers()
	t.typedForPatroni("confirm the new volumes", volumes...)
}
