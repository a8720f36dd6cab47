//go:build lab

package programs

import (
	"errors"
	"strings"

	"github.com/skep-project/skep/integration/internal/guide"
)

// commands returns the commands of a section of the guide. See [guide.Code] for the changes.
func (s *swarm) commands(section string, changes ...string) string {
	s.Helper()
	code, err := guide.Code("../../../docs/how-to/postgresql.md", section, changes...)
	if err != nil {
		s.Fatal(err)
	}
	return "set -e\n" + code
}

// writer is a service on m1 that inserts rows into the database. It writes the ids of the confirmed ones to
// /tmp/confirmed/ids.
const writer = `mkdir /tmp/confirmed && ctl service create -q --name writer --network shop --secret db-password --user root ` +
	`--constraint node.role==manager --update-monitor 1s --stop-grace-period 1s --mount type=bind,source=/tmp/confirmed,target=/confirmed postgres:17 sh -c '
while sleep 0.1; do
	yes "INSERT INTO orders DEFAULT VALUES RETURNING id;" |
		PGPASSWORD=$(cat /run/secrets/db-password) psql -qAt "host=db user=postgres connect_timeout=2 keepalives_idle=1 keepalives_interval=1 tcp_user_timeout=2000" >>/confirmed/ids
done'`

// writes waits until the database has confirmed further rows.
func (s *swarm) writes() {
	s.Helper()
	s.Must("m1", `wc -l </tmp/confirmed/ids >/tmp/before`)
	s.Until("m1", `test $(wc -l </tmp/confirmed/ids) -gt $(($(cat /tmp/before) + 200)) && echo enough`, "enough")
}

// powerFailure discards everything that the database has written and not synced, and turns its host off and on.
func powerFailure(s *swarm) {
	s.awaitImage("postgres")
	const flags = "--constraint node.role==worker --update-monitor 1s --restart-delay 100ms"
	s.Must("m1", "PASSWORD=first-password\n"+s.commands("## Create the database", "--name db=--name db "+flags))
	s.Must("m1", `ctl exec db.1 psql -U postgres -c 'CREATE TABLE orders (id serial PRIMARY KEY)' && `+writer)
	s.MustExit("m1", `ctl exec -e PGPASSWORD=wrong writer.1 psql -h db -U postgres`, 2, "password authentication failed")
	for range 5 {
		s.cutPowerOfDatabase()
	}
	s.Must("m1", `ctl explain db.1`, "db.1: it runs, after ", " in the last minutes: ")
}

func (s *swarm) databaseHost() string {
	return strings.TrimSpace(s.Must("m1", `ctl service ps db -f desired-state=running --format '{{.Node}}'`))
}

func (s *swarm) cutPowerOfDatabase() {
	s.Helper()
	host := s.Hosts[s.databaseHost()]
	s.writes()
	if err := errors.Join(host.BreakDisk(), host.Kill(), host.RepairDisk(), host.Boot(s.Ctx), host.StartDaemon(s.Ctx)); err != nil {
		s.Fatal(err)
	}
	s.keepsRows()
}

// keepsRows waits until the database works, and checks that it has each row that it has confirmed.
func (s *swarm) keepsRows() {
	s.Helper()
	s.writes()
	s.Must("m1", `sort /tmp/confirmed/ids >/tmp/confirmed/sorted && ctl exec db.1 psql -U postgres -Atc 'SELECT id FROM orders' | sort >/tmp/rows`)
	if lost := s.Must("m1", `comm -23 /tmp/confirmed/sorted /tmp/rows | head`); lost != "" {
		s.Errorf("the database has lost these confirmed rows, or more:\n%s", lost)
	}
}

// privateDatabase changes the users of the database in both directions, and in between moves its volume and cuts its power.
func privateDatabase(s *swarm) {
	s.Must("m1", `ctl service update -q --userns private db && ctl exec db.1 cat /proc/self/uid_map`, " 65536")
	s.keepsRows()
	other := map[string]string{"w1": "w2", "w2": "w1"}[s.databaseHost()]
	s.Must("m1", "ctl service scale db=0 && ctl volume move --to "+other+" db && ctl service scale db=1")
	s.cutPowerOfDatabase()
	s.Must("m1", `ctl service update -q --userns host db && ctl exec db.1 cat /proc/self/uid_map`, " 4294967295")
	s.keepsRows()
}

// changePassword changes the password as the guide says, without its prompts.
func changePassword(s *swarm) {
	s.Must("m1", `echo "ALTER ROLE postgres PASSWORD 'second-password'" | ctl exec -i db.1 psql -U postgres && printf second-password | ctl secret rotate -q db-password`)
	s.Must("m1", `ctl exec writer.1 cat /run/secrets/db-password`, "second-password")
	s.writes()
}

func restoreBackup(s *swarm) {
	const count = `ctl exec db.1 psql -U postgres -Atc 'SELECT count(*) FROM orders'`
	s.Must("m1", `ctl service rm writer`)
	s.Until("m1", `ctl service ls -q -f name=writer`, "")
	rows := s.Must("m1", count)
	s.Must("m1", "cd /tmp\n"+s.commands("## Back up and restore", "ctl exec -i=ctl exec db.1 psql -U postgres -c 'DELETE FROM orders'\nctl exec -i"))
	if got := s.Must("m1", count); got != rows {
		s.Errorf("the restored database has %s rows, want %s", got, rows)
	}
}
