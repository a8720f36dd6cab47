package servicespec

import (
	"slices"
	"strconv"
	"strings"

	"github.com/skep-project/skep/internal/faults"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The log drivers.
const (
	logDriverLocal    = "local"
	logDriverJournald = "journald"
	// LogDriverNone discards the output.
	LogDriverNone = "none"
)

// minLogSize is the smallest limit for the size of a log file.
const minLogSize = 4 << 10

// maxLogFiles is the highest limit for the number of log files of a task.
const maxLogFiles = 1000

// maxLogLabels limits the labels that are stored with the output of a task, so that an entry of the
// journal fits into a datagram.
const maxLogLabels = 32

// logDriver validates the log driver and normalises its name. Docker's json-file stores files on
// the node too.
func (f *findings) logDriver(d *modelv1.LogDriver) {
	if d == nil {
		return
	}
	if d.GetName() == "" || d.GetName() == "json-file" {
		d.Name = logDriverLocal
	}
	f.Check(slices.Contains([]string{logDriverLocal, logDriverJournald, LogDriverNone}, d.GetName()), "log driver %q: want local, journald or none", faults.Truncate(d.GetName()))
	f.Check(d.GetMaxSize() == 0 || d.GetMaxSize() >= minLogSize, "maximum size of a log file %d bytes: want at least 4 KiB", d.GetMaxSize())
	f.Check(d.GetMaxFiles() <= maxLogFiles, "%d log files: want at most %d", d.GetMaxFiles(), maxLogFiles)
	f.Check(len(d.GetLabels()) <= maxLogLabels, "%d labels for the output: want at most %d", len(d.GetLabels()), maxLogLabels)
	options := d.GetMaxSize() != 0 || d.GetMaxFiles() != 0 || d.GetTag() != "" || len(d.GetLabels()) > 0
	f.Check(d.GetName() != LogDriverNone || !options, "log driver none: it has no options")
}

// LogOptions returns the options of a log driver as Docker spells them, or nil if it has none.
func LogOptions(d *modelv1.LogDriver) map[string]string {
	options := map[string]string{}
	if d.GetMaxSize() != 0 {
		options["max-size"] = strconv.FormatInt(d.GetMaxSize(), 10)
	}
	if d.GetMaxFiles() != 0 {
		options["max-file"] = strconv.FormatUint(uint64(d.GetMaxFiles()), 10)
	}
	if d.GetTag() != "" {
		options["tag"] = d.GetTag()
	}
	if len(d.GetLabels()) > 0 {
		options["labels"] = strings.Join(d.GetLabels(), ",")
	}
	if len(options) == 0 {
		return nil
	}
	return options
}
