package nodefault

import (
	"path"

	"github.com/skep-project/skep/internal/shell"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The faults of the disk with the logs of containers. They do not keep tasks away, because the containers continue.
const (
	LogDiskHung    Code = "log_disk_hung"
	LogDiskFull    Code = "log_disk_full"
	LogDiskFailing Code = "log_disk_failing"
)

var logDiskRows = []*Row{
	forLogDisk(modelv1.LogDiskFault_CAUSE_HUNG, "does not answer", Row{
		Code: LogDiskHung, Name: "log disk hung",
		Meaning: "An operation on the disk with the logs of containers does not end, so their output is dropped.",
	}),
	forLogDisk(modelv1.LogDiskFault_CAUSE_FULL, "is full", Row{
		Code: LogDiskFull, Name: "log disk full",
		Meaning: "The disk with the logs of containers has no free space or inode, so their output is dropped.",
	}),
	forLogDisk(modelv1.LogDiskFault_CAUSE_FAILING, "refuses writes", Row{
		Code: LogDiskFailing, Name: "log disk failing",
		Meaning: "Writes to the logs of containers fail, for example on a read-only file system, so their output is dropped.",
	}),
}

// forLogDisk completes the row for one cause. state follows "the disk of its logs".
func forLogDisk(cause modelv1.LogDiskFault_Cause, state string, row Row) *Row {
	row.Severity = Warning
	row.applies = func(in Input) bool { return in.status().GetLogDiskFault().GetCause() == cause }
	row.describe = func(in Input) Details {
		f := in.status().GetLogDiskFault()
		d := Details{
			Text:     "it drops the output of its containers, because the disk of its logs " + state,
			Evidence: []string{"the logs are in " + f.GetDirectory(), since(f.GetSince())},
			Command:  "journalctl -k -n 50", OnHost: true,
		}
		if cause == modelv1.LogDiskFault_CAUSE_FULL {
			d.Command = "df -h"
			if dir := f.GetDirectory(); path.IsAbs(dir) && shell.IsVisible(dir) { // the node has written it
				d.Command += " " + shell.Quote(dir)
			}
		}
		return d
	}
	return &row
}
