package stats

import (
	"fmt"

	units "github.com/docker/go-units"

	"github.com/skep-project/skep/cli/formatter"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

var table = formatter.Table{
	Columns: []formatter.Column{
		{Field: "ID", Header: "CONTAINER ID"}, {Field: "Container", Header: "CONTAINER"}, {Field: "Name", Header: "NAME"}, {Field: "Node", Header: "NODE"},
		{Field: "CPUPerc", Header: "CPU %"}, {Field: "MemUsage", Header: "MEM USAGE / LIMIT"}, {Field: "MemPerc", Header: "MEM %"},
		{Field: "NetIO", Header: "NET I/O"}, {Field: "BlockIO", Header: "BLOCK I/O"}, {Field: "PIDs", Header: "PIDS"},
	},
	Default: []formatter.Cell{
		{Text: "{{.ID}}", DropOrder: 1}, {Text: "{{.Name}}", MinWidth: 12}, {Text: "{{.Node}}", DropOrder: 4}, {Text: "{{.CPUPerc}}"}, {Text: "{{.MemUsage}}"},
		{Text: "{{.MemPerc}}", DropOrder: 2}, {Text: "{{.NetIO}}", DropOrder: 5}, {Text: "{{.BlockIO}}", DropOrder: 6}, {Text: "{{.PIDs}}", DropOrder: 3},
	},
	Quiet: "ID",
}

// usage has the newest two values of a task.
type usage struct{ before, now *controlv1.TaskUsage }

func (u *usage) update(next *controlv1.TaskUsage) {
	u.before, u.now = u.now, next
	if next.GetAt() <= u.before.GetAt() { // the daemon of the node was restarted
		u.before = nil
	}
}

// cpu returns the CPU usage in percent of one CPU.
func (u *usage) cpu() float64 {
	if u.now.GetCpu() < u.before.GetCpu() {
		return 0
	}
	return 100 * float64(u.now.GetCpu()-u.before.GetCpu()) / float64(u.now.GetAt()-u.before.GetAt())
}

// row formats a task. Docker prints "--" for values that are not known.
func row(t *controlv1.StatsTarget, u *usage, noTrunc bool) formatter.Row {
	id := formatter.ID(t.GetTask())
	if !noTrunc {
		id = formatter.Short(id)
	}
	r := formatter.Row{"ID": id, "Container": id, "Name": t.GetName(), "Node": t.GetNode(),
		"CPUPerc": "--", "MemUsage": "-- / --", "MemPerc": "--", "NetIO": "-- / --", "BlockIO": "-- / --", "PIDs": "--"}
	if u == nil || u.before == nil {
		return r
	}
	r["CPUPerc"] = fmt.Sprintf("%.2f%%", u.cpu())
	r["MemUsage"] = units.BytesSize(float64(u.now.GetMemory())) + " / " + units.BytesSize(float64(u.now.GetMemoryLimit()))
	r["MemPerc"] = fmt.Sprintf("%.2f%%", 100*float64(u.now.GetMemory())/float64(max(1, u.now.GetMemoryLimit())))
	r["NetIO"] = units.HumanSizeWithPrecision(float64(u.now.GetReceived()), 3) + " / " + units.HumanSizeWithPrecision(float64(u.now.GetSent()), 3)
	r["BlockIO"] = units.HumanSizeWithPrecision(float64(u.now.GetRead()), 3) + " / " + units.HumanSizeWithPrecision(float64(u.now.GetWritten()), 3)
	r["PIDs"] = fmt.Sprint(u.now.GetProcesses())
	return r
}
