package dockerapi

import (
	"context"
	"encoding/binary"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxLine limits the memory for the parts of a line, and maxParts that for those of all tasks. A line that exceeds
// one of them is sent in pieces, and becomes several lines only if other output comes in between.
const (
	maxLine  = 1 << 20
	maxParts = 8 << 20
)

func (s *Server) serviceLogs(w http.ResponseWriter, r *http.Request) {
	v, err := s.service(r.Context(), r.PathValue("id"))
	if err != nil {
		writeError(w, err)
		return
	}
	s.sendLogs(w, r, r.PathValue("id"), v.GetTemplate(), s.readServiceLogs)
}

func (s *Server) taskLogs(w http.ResponseWriter, r *http.Request) {
	v, svc, err := s.task(r.Context(), r.PathValue("id"))
	if err != nil {
		writeError(w, err)
		return
	}
	s.sendLogs(w, r, idText(v.GetTask().GetId()), templateOf(v.GetTask(), svc), s.readServiceLogs)
}

func (s *Server) containerLogs(w http.ResponseWriter, r *http.Request) {
	src := s.source()
	c, err := findContainer(r.Context(), src, r.PathValue("id"))
	if err != nil {
		writeError(w, err)
		return
	}
	s.sendLogs(w, r, c.id(), c.template(), func(ctx context.Context, req *controlv1.ReadServiceLogsRequest, send func(*controlv1.ReadServiceLogsResponse) error) error {
		return src.readLogs(ctx, c, req, send)
	})
}

// A logReader passes the output that req names to send.
type logReader func(ctx context.Context, req *controlv1.ReadServiceLogsRequest, send func(*controlv1.ReadServiceLogsResponse) error) error

// readServiceLogs is the logReader that calls the managers.
func (s *Server) readServiceLogs(ctx context.Context, req *controlv1.ReadServiceLogsRequest, send func(*controlv1.ReadServiceLogsResponse) error) error {
	stream, err := s.api.ReadServiceLogs(ctx, req)
	if err != nil {
		return err
	}
	return receiveAll(stream, send)
}

// streamType returns the content type of output. That of a terminal has no frames.
func streamType(terminal bool) string {
	if terminal {
		return "application/vnd.docker.raw-stream"
	}
	return "application/vnd.docker.multiplexed-stream"
}

// sendLogs sends the output of tasks with a template. If that has a terminal, lines are sent without frames.
func (s *Server) sendLogs(w http.ResponseWriter, r *http.Request, ref string, template *modelv1.TaskTemplate, read logReader) {
	req, err := readLogsRequest(r, ref)
	if err != nil {
		writeError(w, err)
		return
	}
	terminal := template.GetContainer().GetTty()
	out := &logWriter{
		w: w, raw: terminal, stdout: isSet(r, "stdout"), stderr: isSet(r, "stderr"), timestamps: isSet(r, "timestamps"), details: isSet(r, "details"),
		tasks: map[string]*controlv1.LogTask{}, parts: map[logSource][]byte{},
	}
	answer := streamedAnswer{w: w, contentType: streamType(terminal)}
	answer.end(read(r.Context(), req, func(m *controlv1.ReadServiceLogsResponse) error {
		answer.begin()
		for _, t := range m.GetTasks() {
			out.tasks[string(t.GetId())] = t
		}
		for _, l := range m.GetLines() {
			out.line(l)
		}
		for _, text := range m.GetWarnings() { // the protocol has no place for them
			s.log.LogAttrs(r.Context(), slog.LevelWarn, "log lines are missing", slog.String("ref", ref), slog.String("reason", text))
		}
		return answer.flush()
	}))
}

func readLogsRequest(r *http.Request, ref string) (*controlv1.ReadServiceLogsRequest, error) {
	req := &controlv1.ReadServiceLogsRequest{Refs: []string{ref}, Follow: isSet(r, "follow")}
	if !isSet(r, "stdout") && !isSet(r, "stderr") {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "Bad parameters: you must choose at least one stream")
	}
	var err error
	if req.Since, err = readTime(r, "since"); err != nil {
		return nil, err
	}
	if req.Until, err = readTime(r, "until"); err != nil {
		return nil, err
	}
	if text := r.URL.Query().Get("tail"); text != "" && text != "all" {
		digits, negative := strings.CutPrefix(text, "-")
		n, err := strconv.ParseUint(digits, 10, 32)
		if err != nil {
			return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "tail %q: want a number of lines, or all", rpc.OneLine(text, 40))
		}
		if !negative { // Docker sends all lines for a negative number
			req.Tail = &n
		}
	}
	return req, nil
}

// A logSource is one output of a task.
type logSource struct {
	task   string
	stderr bool
}

// A logWriter writes lines as Docker's clients expect them.
type logWriter struct {
	w                                        io.Writer
	raw, stdout, stderr, timestamps, details bool
	tasks                                    map[string]*controlv1.LogTask
	parts                                    map[logSource][]byte // the beginnings of lines that continue
	held                                     int                  // bytes in parts
	open                                     *logSource           // whose line is sent in part; nil if there is none
}

func (w *logWriter) line(l *localv1.LogLine) {
	if l.GetStderr() && !w.stderr || !l.GetStderr() && !w.stdout {
		return
	}
	from := logSource{string(l.GetTask()), l.GetStderr()}
	w.held -= len(w.parts[from])
	text := append(w.parts[from], l.GetText()...)
	delete(w.parts, from)
	if l.GetPartial() && len(text) < maxLine && w.held+len(text) <= maxParts {
		w.parts[from] = text
		w.held += len(text)
		return
	}
	if w.open == nil || *w.open != from {
		w.endLine()
		text = append([]byte(w.prefix(l)), text...)
	}
	if w.open = &from; !l.GetPartial() {
		text, w.open = append(text, '\n'), nil
	}
	w.write(from, text)
}

// endLine ends the line that is sent in part, if there is one.
func (w *logWriter) endLine() {
	if w.open != nil {
		w.write(*w.open, []byte{'\n'})
		w.open = nil
	}
}

func (w *logWriter) write(from logSource, text []byte) {
	if !w.raw {
		text = frame(from.stderr, text)
	}
	_, _ = w.w.Write(text) // fails if the client has disconnected, which ends the stream
}

// frame returns output with the header by which clients tell standard output and errors apart.
func frame(stderr bool, data []byte) []byte {
	header := [8]byte{1}
	if stderr {
		header[0] = 2
	}
	binary.BigEndian.PutUint32(header[4:], uint32(len(data))) //nolint:gosec // little more than maxLine
	return append(header[:], data...)
}

// prefix returns the time and the details that the client asked for.
func (w *logWriter) prefix(l *localv1.LogLine) string {
	var b strings.Builder
	if w.timestamps {
		b.WriteString(time.Unix(0, l.GetTime()).UTC().Format("2006-01-02T15:04:05.000000000Z07:00") + " ")
	}
	if w.details {
		t := w.tasks[string(l.GetTask())]
		b.WriteString("com.docker.swarm.node.id=" + url.QueryEscape(idText(t.GetNode())) + ",com.docker.swarm.service.id=" + url.QueryEscape(idText(t.GetService())) +
			",com.docker.swarm.task.id=" + url.QueryEscape(idText(l.GetTask())))
		if t.GetAttributes() != "" {
			b.WriteString("," + t.GetAttributes())
		}
		b.WriteString(" ")
	}
	return b.String()
}
