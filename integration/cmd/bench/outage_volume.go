package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	fleets "github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/integration/internal/csidriver"
	"github.com/skep-project/skep/integration/internal/lab"
)

// The figures of a database that loses its host.
const (
	writesAgain      = ": database writes again"
	confirmedCommits = ": confirmed transactions"
	lostCommits      = ": lost transactions"
)

const (
	// databaseLimit fails a trial whose database does not answer.
	databaseLimit = 2 * time.Minute
	// commitsBefore is the least number of confirmed transactions before the fault.
	commitsBefore = 1000
)

// A databaseFault takes the host of a database away.
type databaseFault struct {
	name  string
	begin func(*databaseSwarm, context.Context) error
}

var databaseFaults = []databaseFault{
	{"power cut", func(s *databaseSwarm, _ context.Context) error { return s.lost.PowerOff() }},
	{"partition", func(s *databaseSwarm, ctx context.Context) error { return s.Lab.Isolate(ctx, s.lost.Host) }},
}

func volumeOutageRows() map[string]target {
	rows := map[string]target{}
	for _, f := range databaseFaults {
		rows[f.name+writesAgain], rows[worstOf+f.name+writesAgain] = none, atMost(30)
		rows[f.name+lostCommits], rows[worstOf+f.name+lostCommits] = none, atMost(0)
		rows[f.name+confirmedCommits] = none
	}
	return rows
}

// volumeOutages measures the failover of PostgreSQL on a cluster volume. A failed trial does not prevent the others.
func volumeOutages(ctx context.Context, env *environment) (all error) {
	if env.pace.outages == 0 {
		for figure := range env.rows {
			env.book.recordAbsent(env.scenario, figure, "omitted by a flag")
		}
	}
	for trial := 1; trial <= env.pace.outages && ctx.Err() == nil; trial++ {
		for _, f := range databaseFaults {
			progress("  %s, trial %d, load %v", f.name, trial, load())
			if err := f.try(ctx, env); err != nil {
				all = errors.Join(all, fmt.Errorf("%s, trial %d: %w", f.name, trial, err))
			}
		}
	}
	return all
}

func (f databaseFault) try(ctx context.Context, env *environment) error {
	fleet, err := fleets.New(ctx, fleets.Config{Ctl: env.ctl, Managers: 3})
	if err != nil {
		return err
	}
	s := &databaseSwarm{Fleet: fleet}
	if err = s.deploy(ctx); err == nil {
		err = s.measure(ctx, env, f)
	}
	if err != nil {
		err = errors.Join(err, errors.New(s.Logs(2<<10)))
	}
	return errors.Join(err, s.Close())
}

// A databaseSwarm is three managers with default settings.
type databaseSwarm struct {
	*fleets.Fleet
	storage *csidriver.Storage
	lost    *fleets.Member // is the leader, and runs the driver's controller and the database
	client  *fleets.Member // runs pgbench and the commands
}

// databaseScript creates the services. CLIENT and THIRD are the hosts that get neither the controller nor the database.
const databaseScript = `set -e
create='ctl service create -q --update-monitor 1s'
$create --name disks --mode global --csi-node ` + csidriver.Name + ` ` + lab.DriverImage + ` -node
for node in $CLIENT $THIRD; do ctl node update --availability pause $node; done
$create --name disks-api --csi-controller ` + csidriver.Name + ` ` + lab.DriverImage + ` -controller
ctl volume create --driver ` + csidriver.Name + ` --failover data
ctl network create app
$create --name db --network app --exclusive --env POSTGRES_HOST_AUTH_METHOD=trust --mount type=cluster,source=data,target=/var/lib/postgresql/data postgres
for node in $CLIENT $THIRD; do ctl node update --availability active $node; done
mkdir -m 777 /tmp/load
cat >/tmp/load/script <<'END'
\set id random(1, 1000000000000000)
INSERT INTO orders VALUES (:id);
\shell echo :id >>/load/confirmed
END
$create --name client --network app --constraint node.hostname==$CLIENT --env PGHOST=db --mount type=bind,source=/tmp/load,target=/load postgres \
	sh -c 'until psql -c "CREATE TABLE orders (id bigint)"; do sleep 0.5; done; pgbench -n -c 4 -R 200 -T 3600 -f /load/script; exec sleep 3600'`

// deploy returns when pgbench has run for a while.
func (s *databaseSwarm) deploy(ctx context.Context) (err error) {
	if s.storage, err = s.Lab.StartStorage(ctx); err != nil {
		return err
	}
	if err := s.Lab.PushImages(ctx, "postgres"); err != nil {
		return err
	}
	if s.lost, err = s.Leader(ctx); err != nil {
		return err
	}
	others := s.Others(s.lost)
	s.client = others[0]
	if _, err := s.client.Run(ctx, "CLIENT="+s.client.Name()+" THIRD="+others[1].Name()+"\n"+databaseScript); err != nil {
		return err
	}
	return poll(ctx, databaseLimit, commandPause, func(context.Context) error {
		ids, err := s.confirmed()
		return errors.Join(err, check(len(ids) >= commitsBefore, "pgbench has committed %d transactions, want %d", len(ids), commitsBefore))
	})
}

// confirmed returns the ids of the rows whose commit pgbench has seen.
func (s *databaseSwarm) confirmed() ([]string, error) {
	ids, err := os.ReadFile(s.client.MachinePath("/tmp/load/confirmed"))
	return strings.Fields(string(ids)), err
}

func (s *databaseSwarm) holdsVolume(m *fleets.Member) bool {
	return slices.ContainsFunc(s.storage.Volumes(""), func(v csidriver.VolumeState) bool { return slices.Contains(v.Attached, m.Name()) })
}

func (s *databaseSwarm) measure(ctx context.Context, env *environment, f databaseFault) error {
	leader, err := s.Leader(ctx)
	if err := errors.Join(err, check(leader == s.lost && s.holdsVolume(s.lost), "%s has lost the leadership or the volume before the fault", s.lost.Name())); err != nil {
		return err
	}
	began := time.Now()
	if err := f.begin(s, ctx); err != nil {
		return err
	}
	if err := poll(ctx, databaseLimit, commandPause, s.writeOnOtherHost); err != nil {
		return errors.Join(err, errors.New(s.storage.Log(began)))
	}
	took := time.Since(began)
	confirmed, lost, err := s.countCommits(ctx)
	if err != nil {
		return err
	}
	progress("    writes after %.1f s, %d of %d transactions lost, image pulled: %t", took.Seconds(), lost, confirmed, !s.holdsVolume(s.client))
	env.record(f.name+writesAgain, "s", plain, took.Seconds())
	env.record(f.name+confirmedCommits, "", plain, float64(confirmed))
	env.record(f.name+lostCommits, "", plain, float64(lost))
	wrong := slices.DeleteFunc(s.storage.TakeViolations(), func(v string) bool { return v == csidriver.ForcedDetach(s.lost.Name()) })
	return check(len(wrong) == 0, "calls have violated the order of CSI: %q", wrong)
}

func (s *databaseSwarm) writeOnOtherHost(ctx context.Context) error {
	if !slices.ContainsFunc(s.Others(s.lost), s.holdsVolume) {
		return errors.New("no other host has the volume")
	}
	_, err := s.client.Run(ctx, "ctl exec client.1 psql connect_timeout=2 -c 'INSERT INTO orders VALUES (0)'")
	return err
}

// countCommits looks for the row of each confirmed transaction.
func (s *databaseSwarm) countCommits(ctx context.Context) (confirmed, lost int, err error) {
	ids, err := s.confirmed()
	if err != nil {
		return 0, 0, err
	}
	out, err := s.client.Run(ctx, "ctl exec client.1 psql -Atc 'SELECT id FROM orders'")
	rows := strings.Fields(out)
	for _, id := range ids {
		if !slices.Contains(rows, id) {
			lost++
		}
	}
	return len(ids), lost, err
}
