//go:build lab

package failover

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/cli/lab/hosts"
)

const (
	// clientDir is the directory of a host in which its client appends a line to the file "rows" for each confirmed row:
	// the Unix time in milliseconds, and the id of the row.
	clientDir = hosts.HostDir + "/client"
	// clientFlags run a client on each host.
	clientFlags = "--mode global --stop-grace-period 1s --mount type=bind,source=" + clientDir + ",target=/client"
)

// A row is a write that the database has confirmed.
type row struct {
	at time.Time
	id string
}

type span struct{ from, to time.Time }

func (s span) length() time.Duration { return s.to.Sub(s.from) }

func (s span) contains(t time.Time) bool { return !t.Before(s.from) && !t.After(s.to) }

func (s span) String() string {
	return fmt.Sprintf("%.1f s from %s", s.length().Seconds(), s.from.Format("15:04:05.0"))
}

// confirmedRows returns the rows of the client on a host, the oldest first. The host may be off.
func (s *swarm) confirmedRows(host string) (rows []row) {
	s.Helper()
	text, err := os.ReadFile(s.Hosts[host].MachinePath(clientDir + "/rows"))
	if !errors.Is(err, fs.ErrNotExist) {
		s.check(err)
	}
	for line := range strings.Lines(string(text)) {
		if !strings.HasSuffix(line, "\n") {
			break // the client is writing this line
		}
		var milliseconds int64
		var id string
		_, err := fmt.Sscan(line, &milliseconds, &id)
		s.check(err)
		rows = append(rows, row{time.UnixMilli(milliseconds), id})
	}
	return rows
}

// bystanders returns the hosts that the current event has not hit, or all hosts if it has hit all.
func (s *swarm) bystanders() []string {
	if others := slices.DeleteFunc(slices.Clone(s.nodes), func(n string) bool { return slices.Contains(s.hit, n) }); len(others) > 0 {
		return others
	}
	return s.nodes
}

// awaitWritesAfter waits until each bystander has a row that was confirmed after a time, which may be in the future.
func (s *swarm) awaitWritesAfter(t time.Time) {
	s.Helper()
	s.awaitWritesOn(s.bystanders(), t)
}

// awaitWrites waits until each bystander writes. It ignores the answers that are already on their way.
func (s *swarm) awaitWrites() {
	s.Helper()
	s.awaitWritesAfter(time.Now().Add(time.Second))
}

func (s *swarm) awaitWritesOn(names []string, after time.Time) {
	s.Helper()
	s.await(func() error {
		for _, host := range names {
			if rows := s.confirmedRows(host); len(rows) == 0 || !rows[len(rows)-1].at.After(after) {
				return fmt.Errorf("the client on %s has no confirmed row after %s", host, after.Format(time.TimeOnly))
			}
		}
		return nil
	})
}

// longestPause returns the longest time without a confirmed row for one of the bystanders, among the pauses that begin
// within a span. It first waits until the clients on all hosts write.
func (s *swarm) longestPause(within span) (longest span) {
	s.Helper()
	s.awaitWritesOn(s.nodes, within.to)
	for _, host := range s.bystanders() {
		last := within.from
		for _, r := range s.confirmedRows(host) {
			if r.at.Before(last) || last.After(within.to) {
				continue
			}
			if pause := (span{last, r.at}); pause.length() > longest.length() {
				longest = pause
			}
			last = r.at
		}
	}
	return longest
}

// checkRows checks that the database has each row that it has ever confirmed, except for those that a restore has undone.
func (s *swarm) checkRows(db database) {
	s.Helper()
	var confirmed []row
	for host := range s.Hosts {
		confirmed = append(confirmed, s.confirmedRows(host)...)
	}
	stored := map[string]bool{}
	for _, id := range db.storedRows() {
		stored[id] = true
	}
	lost := slices.DeleteFunc(slices.Clone(confirmed), func(r row) bool {
		return stored[r.id] || slices.ContainsFunc(s.undone, func(undone span) bool { return undone.contains(r.at) })
	})
	if len(lost) > 0 {
		s.Errorf("%d of %d confirmed rows are lost, such as the row of %s", len(lost), len(confirmed), lost[0].at.Format(time.TimeOnly))
	}
}
