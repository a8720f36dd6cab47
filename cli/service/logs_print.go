package service

import (
	"bytes"
	"hash/fnv"
	"io"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// A logPrinter prints the output of tasks.
type logPrinter struct {
	out, err   *logOutput
	raw        bool
	timestamps bool
	details    bool
	noResolve  bool
	noTaskIDs  bool
	noTrunc    bool

	tasks map[string]logTask
	width int // of the longest name
	// begun is the line that has no line break yet; its task is "" between lines.
	begun lineKey
	last  *logOutput // with text that is not written yet
}

// A logTask is a task with its name as it is printed.
type logTask struct {
	name, color, details string
}

// A lineKey identifies the stream of a line.
type lineKey struct {
	task   string
	stderr bool
}

// A logOutput is standard output or standard error.
type logOutput struct {
	bytes.Buffer
	to       io.Writer
	terminal bool
	colors   bool
}

func newLogPrinter(s *iostreams.Streams, c *cli.Context) *logPrinter {
	_, terminal := s.Terminal()
	colors := s.Getenv("NO_COLOR") == "" && s.Getenv("TERM") != "dumb"
	return &logPrinter{
		out: &logOutput{to: iostreams.Raw(s.Out), terminal: s.Width() > 0, colors: colors && s.Width() > 0},
		err: &logOutput{to: iostreams.Raw(s.Err), terminal: terminal, colors: colors && terminal},
		raw: c.Bool("raw"), timestamps: c.Bool("timestamps"), details: c.Bool("details"),
		noResolve: c.Bool("no-resolve"), noTaskIDs: c.Bool("no-task-ids"), noTrunc: c.Bool("no-trunc"),
		tasks: map[string]logTask{},
	}
}

// maxAttributes limits the length of the tag and labels in each line.
const maxAttributes = 4096

// add adds a task, whose lines follow.
func (p *logPrinter) add(t *controlv1.LogTask) {
	service, node := t.GetServiceName(), t.GetNodeName()
	if p.noResolve || service == "" {
		service = formatter.ID(t.GetService())
	}
	if p.noResolve || node == "" {
		node = formatter.ID(t.GetNode())
	}
	name := service
	if t.GetSlot() != 0 {
		name += "." + strconv.FormatUint(t.GetSlot(), 10)
	}
	color := logColor(name + "@" + node)
	switch {
	case p.noTaskIDs:
	case p.noTrunc:
		name += "." + formatter.ID(t.GetId())
	default:
		name += "." + formatter.ShortID(t.GetId())
	}
	name += "@" + node
	p.width = max(p.width, utf8.RuneCountInString(name))
	details := "node=" + formatter.ID(t.GetNode()) + ",service=" + formatter.ID(t.GetService()) + ",task=" + formatter.ID(t.GetId())
	if t.GetAttributes() != "" {
		details += "," + rpc.OneLine(t.GetAttributes(), maxAttributes)
	}
	p.tasks[string(t.GetId())] = logTask{name: name, color: color, details: details}
}

// logColor returns the colour of a task's name. It depends only on the name, so it stays the same
// after a restart of the task.
func logColor(name string) string {
	h := fnv.New32a()
	_, _ = h.Write([]byte(name)) // never returns an error
	colors := []string{"36", "33", "32", "35", "34", "96", "93", "92", "95", "94"}
	return "\x1b[" + colors[h.Sum32()%uint32(len(colors))] + "m"
}

// line adds a line or a part of it to the output.
func (p *logPrinter) line(l *localv1.LogLine) {
	key := lineKey{string(l.GetTask()), l.GetStderr()}
	to := p.output(l.GetStderr())
	if p.begun != key {
		p.endLine()
		to = p.output(l.GetStderr())
		p.prefix(to, l)
	}
	if to.terminal && !p.raw {
		to.WriteString(terminalText(l.GetText()))
	} else {
		to.Write(l.GetText())
	}
	p.begun = key
	if !l.GetPartial() {
		p.endLine()
	}
}

// endLine ends the line that has no line break yet.
func (p *logPrinter) endLine() {
	if p.begun.task != "" {
		p.output(p.begun.stderr).WriteByte('\n')
		p.begun = lineKey{}
	}
}

// output returns the output of a stream. It first writes the text for the other one, so that the
// lines stay in their order on a terminal.
func (p *logPrinter) output(stderr bool) *logOutput {
	to := p.out
	if stderr {
		to = p.err
	}
	if p.last != nil && p.last != to {
		_ = p.last.flush() // the next write reports it too
	}
	p.last = to
	return to
}

// prefix adds the text before a line. With --raw, as in Docker, this is only what other flags ask for.
func (p *logPrinter) prefix(to *logOutput, l *localv1.LogLine) {
	t := p.tasks[string(l.GetTask())]
	if p.timestamps {
		at := "-" // the node does not know it
		if l.GetTime() != 0 {
			at = time.Unix(0, l.GetTime()).UTC().Format("2006-01-02T15:04:05.000000000Z")
		}
		to.WriteString(at + " ")
	}
	if !p.raw {
		name := t.name
		if to.colors {
			name = t.color + name + "\x1b[0m"
		}
		to.WriteString(name + strings.Repeat(" ", max(0, p.width-utf8.RuneCountInString(t.name))) + "    | ")
	}
	if p.details {
		stream := "stdout"
		if l.GetStderr() {
			stream = "stderr"
		}
		to.WriteString(t.details + ",stream=" + stream + " ")
	}
}

// colorCode matches the codes with which programs colour their output.
var colorCode = lazy.Regexp(`\x1b\[[0-9;:]*m`)

// terminalText returns the text of a line without characters that control a terminal.
func terminalText(text []byte) string {
	line := strings.TrimRight(string(colorCode().ReplaceAll(text, nil)), "\r")
	return rpc.OneLine(line, len(line))
}

func (o *logOutput) flush() error {
	_, err := o.WriteTo(o.to)
	return err
}

// flush writes the output.
func (p *logPrinter) flush() error {
	if p.last == nil {
		return nil
	}
	return p.last.flush()
}

// end ends the output.
func (p *logPrinter) end() error {
	p.endLine()
	return p.flush()
}
