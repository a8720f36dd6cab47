// Package logs stores the output of this node's containers in files, and reads it again.
//
// The shim of a container copies its output to two named pipes. The agent creates them with
// [Pipes]. One process per node, "ctl log-writer", reads the pipes of all containers and writes
// each line with its time and its stream in the format of Kubernetes' CRI, see [RunWriter]. The
// process outlives the agent, as the containers do. A [Reader] returns the lines to managers.
//
// The shim holds both ends of its pipes, so a container never gets SIGPIPE. A pipe stores
// 1 MiB while the writer restarts; a container with more output waits.
//
// Invariants:
//
//   - No line is lost or written twice when the agent or the writer is killed, see [state].
//   - The times of a log's lines increase strictly, so a time is a position in the log.
//   - A log takes at most MaxSize × MaxFiles, or one line in each file. A full disk stops no
//     container: the writer counts the lines that it cannot write, and logs their number later.
//   - A disk that hangs delays a container for a few seconds, and then counts as a full one, see [disk].
//     The writer reports both to the daemon, see [Fault]. While a writer runs, only it changes that disk.
package logs

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/skep-project/skep/internal/id"
)

// DefaultDir is the directory of the log files.
const DefaultDir = "/var/log/skep"

// The default limits of a log.
const (
	DefaultMaxSize  = 10 << 20
	DefaultMaxFiles = 3
)

// taskFormat is the version of the files that describe a task to the log writer.
const taskFormat = 1

// A Task is a task whose output is stored.
type Task struct {
	ID id.ID `json:"-"`
	// Name is "service.slot.task", or "service.node.task" for a task without a slot.
	Name string `json:"name"`
	// MaxSize limits the size of a file in bytes, and MaxFiles the number of files. Zero means the
	// default.
	MaxSize  int64 `json:"max_size"`
	MaxFiles int   `json:"max_files"`
	// Journal has fields for systemd's journal, which gets the lines too. It is nil for a task with the
	// log file only.
	Journal map[string]string `json:"journal,omitempty"`
	// Format is taskFormat.
	Format int `json:"format"`
}

// fileName returns the name of a task's log in the directory of the logs.
func fileName(name string) string { return strings.ReplaceAll(name, "/", "_") + ".log" }

// taskFile is the name of the file with a Task, in the directory of its pipes.
const taskFile = "task.json"

// readTask reads the Task in a directory with pipes.
func readTask(dir string) (Task, error) {
	t := Task{}
	data, err := os.ReadFile(filepath.Join(dir, taskFile))
	if err == nil {
		err = json.Unmarshal(data, &t)
	}
	if err == nil {
		t.ID, err = id.Parse(filepath.Base(dir))
	}
	if err == nil && t.Format != taskFormat {
		err = fmt.Errorf("%s has format %d, want %d", filepath.Join(dir, taskFile), t.Format, taskFormat)
	}
	return t, err
}

// FileSizes returns the size of each log file in a directory, in bytes, by task.
func FileSizes(dir string) (map[id.ID][]int64, error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list the logs: %w", err)
	}
	sizes := map[id.ID][]int64{}
	for _, e := range entries {
		name := e.Name()[:max(0, strings.LastIndex(e.Name(), ".log"))]
		task, invalid := id.Parse(strings.TrimPrefix(filepath.Ext(name), "."))
		if info, gone := e.Info(); invalid == nil && gone == nil {
			sizes[task] = append(sizes[task], info.Size())
		}
	}
	return sizes, nil
}
