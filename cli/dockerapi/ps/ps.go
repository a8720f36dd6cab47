// Package ps formats processes in the columns of the command "ps -ef".
package ps

import (
	"cmp"
	"fmt"
	"time"

	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// Columns are the values of a process.
type Columns struct {
	UID, PID, PPID uint32
	// C is the CPU time of the process divided by its age, in percent.
	C                     int
	STime, TTY, Time, CMD string
}

// maxText limits each text of a node, in bytes.
const maxText = 4 << 10

// ColumnsOf returns the values of a process at the time now.
func ColumnsOf(p *controlv1.ProcessInfo, now time.Time) Columns {
	used, started := time.Duration(p.GetCpu()), time.Unix(0, p.GetStartedAt())
	return Columns{
		UID: p.GetUid(), PID: p.GetPid(), PPID: p.GetParent(), C: percent(used, now.Sub(started)), STime: startTime(started, now),
		TTY: rpc.OneLine(cmp.Or(p.GetTerminal(), "?"), maxText), Time: clock(used), CMD: rpc.OneLine(p.GetCommand(), maxText),
	}
}

func percent(used, life time.Duration) int {
	if life <= 0 {
		return 0
	}
	return int(100 * used / life)
}

// startTime returns the time of a start today, and otherwise its date.
func startTime(at, now time.Time) string {
	at, now = at.Local(), now.Local()
	switch {
	case at.YearDay() == now.YearDay() && at.Year() == now.Year():
		return at.Format("15:04")
	case at.Year() == now.Year():
		return at.Format("Jan02")
	}
	return at.Format("2006")
}

// clock formats CPU time: "00:01:30".
func clock(d time.Duration) string {
	s := int(d / time.Second)
	return fmt.Sprintf("%02d:%02d:%02d", s/3600, s/60%60, s%60)
}
