package logs

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/internal/id"
)

// maxBatch limits the text of a batch. Short lines grow most, by their times.
const maxBatch = 256 << 10

// keptText limits the size of the buffers in texts.
const keptText = 64 << 10

const (
	// quietTime is the time without output after which a stream gives up its buffers.
	quietTime = 10 * time.Second
	// memoryPause is the time between two attempts to get memory for the buffers of a stream.
	memoryPause = time.Second
	// hangPause is the time between two checks of the pipes while the disk hangs.
	hangPause = 20 * time.Millisecond
)

// texts has buffers for the text of a batch. All tasks share them, because few write at the same time.
var texts = sync.Pool{New: func() any { return new([]byte) }}

// A taskWriter writes the output of one container to its log.
type taskWriter struct {
	task  id.ID
	dir   string
	log   *slog.Logger
	state *state
	pipes [2]*os.File
	ended atomic.Int32 // streams that have ended
	quiet time.Duration
	// maxSize limits the size of a file of the log.
	maxSize int64

	mu      sync.Mutex // guards the header of state and the fields below
	file    *taskLog   // nil after handOver has given it away
	journal *journal   // nil if it does not get the lines
	stamps  stamper
	text    []byte // of the batch that is being written
	// unrotated is true if the last rotation failed.
	unrotated bool
}

// openTask opens the pipes and the state of a task.
func openTask(dir string, k *keeper) (*taskWriter, error) {
	t, err := readTask(dir)
	if err != nil {
		return nil, err
	}
	if t.MaxSize <= 0 {
		t.MaxSize = DefaultMaxSize
	}
	if t.MaxFiles <= 0 {
		t.MaxFiles = DefaultMaxFiles
	}
	w := &taskWriter{task: t.ID, dir: dir, log: k.cfg.Log.With(slog.String("task", t.Name)), quiet: cmp.Or(k.cfg.quietTime, quietTime), maxSize: t.MaxSize}
	w.file = &taskLog{lane: lane{disk: k.disk}, failures: &k.failures, pause: func() bool { return false }, file: logFile{
		path: filepath.Join(k.cfg.LogDir, fileName(t.Name)), owner: dir, group: k.group, maxFiles: t.MaxFiles,
	}}
	if t.Journal != nil {
		w.journal = newJournal(k.cfg.JournalSocket, t.Journal, w.log)
	}
	if w.state, err = openState(filepath.Join(dir, "state")); err != nil {
		return nil, err
	}
	for i, name := range streams {
		fd, err := openPipe(filepath.Join(dir, name))
		if err != nil {
			w.close()
			return nil, err
		}
		w.pipes[i] = os.NewFile(uintptr(fd), name)
	}
	return w, nil
}

func (w *taskWriter) close() {
	for _, p := range w.pipes {
		if p != nil {
			_ = p.Close() // nothing was written
		}
	}
	if w.file != nil && w.file.lane.last != nil { // without an operation, the file is not open
		w.file.close()
	}
	w.journal.close()
	w.state.close()
}

// handOver gives the log of an ended container to the keeper if lines are missing at its end, or the disk hangs.
func (w *taskWriter) handOver(k *keeper) {
	h := w.state.load()
	if h.dropped > 0 {
		w.log.Warn("the last lines of a container could not be written", slog.Int64("lines", h.dropped))
	}
	if h.dropped > 0 || w.file.stale {
		k.adopt(w.task, w.dir, &unfinishedLog{log: w.file, dropped: h.dropped, last: h.last})
		w.file = nil
	}
}

// recover completes the batch that a killed writer has begun.
func (w *taskWriter) recover() {
	h := w.state.load()
	for i := range streams {
		if w.state.held[i] {
			clear(w.state.buffer(i, 1-h.current[i]))
		}
	}
	size, err := w.file.size()
	if err != nil {
		size = h.size
	}
	if h.batch == 0 {
		h.size = size
		w.state.store(h)
		return
	}
	w.finishBatch(h, w.format(&h), max(0, size-h.size))
}

// run completes what the previous writer left, and writes the output until both streams have ended or
// ctx ends. It returns true in the first case: the log is complete.
func (w *taskWriter) run(ctx context.Context) bool {
	w.file.pause = func() bool { return w.pause(ctx) }
	w.recover() // not in openTask: a journal that accepts nothing must not delay the other tasks
	defer context.AfterFunc(ctx, w.wake)()
	var copying sync.WaitGroup
	for i := range streams {
		copying.Go(func() { w.copy(ctx, i) })
	}
	copying.Wait()
	return w.ended.Load() == int32(len(streams))
}

// pause leaves the output in the pipes for a moment while the disk hangs. It returns false if lines must be dropped instead,
// because the container could block. It checks both pipes, because one stream that waits also stops the other.
func (w *taskWriter) pause(ctx context.Context) bool {
	if ctx.Err() != nil || mayBeFull(w.pipes[0]) || mayBeFull(w.pipes[1]) {
		return false
	}
	time.Sleep(hangPause)
	return true
}

// mayBeFull reports whether the next write to a pipe could block. A pipe has a number of pages, and a write that does not fit in
// the last page begins a new one. So the pages of a full pipe can be half empty, and the first one can be almost read.
func mayBeFull(pipe *os.File) bool {
	conn, err := pipe.SyscallConn()
	if err != nil {
		return true
	}
	full := true
	_ = conn.Control(func(fd uintptr) { // the pipe is open
		size, sizeErr := unix.FcntlInt(fd, unix.F_GETPIPE_SZ, 0)
		waiting, err := unix.IoctlGetInt(int(fd), unix.TIOCINQ)
		full = sizeErr != nil || err != nil || waiting >= size/2-2*os.Getpagesize()
	})
	return full
}

// wake makes both streams check whether they have ended.
func (w *taskWriter) wake() {
	for _, p := range w.pipes {
		_ = p.SetReadDeadline(time.Now()) // the pipe is open
	}
}

// copy writes the lines of a stream to the log until the stream or ctx ends.
func (w *taskWriter) copy(ctx context.Context, stream int) {
	used, recent := 0, false  // recent is true if there was output since the last deadline
	if w.state.held[stream] { // a killed writer can have left input
		used = w.writeLines(stream, inputLength(w.buffer(stream)), false)
		w.setDeadline(stream)
	}
	for ctx.Err() == nil {
		n, err := w.read(stream, w.buffer(stream)[used:])
		used, recent = used+n, recent || n > 0
		if (n > 0 || errors.Is(err, errNoBuffers)) && !w.hold(ctx, stream) {
			return
		}
		switch {
		case errors.Is(err, errNoBuffers):
			continue
		case errors.Is(err, os.ErrDeadlineExceeded): // see setDeadline and wake
			if used == 0 && !recent {
				w.release(stream)
			}
			recent = false
			w.setDeadline(stream)
			continue
		case err != nil && !errors.Is(err, io.EOF):
			w.log.ErrorContext(ctx, "reading a container's output failed", slog.String("stream", streams[stream]), slog.Any("err", err))
			return
		}
		used = w.writeLines(stream, used, err != nil)
		if err != nil {
			w.ended.Add(1)
			w.wake()
			return
		}
	}
}

// setDeadline limits the next wait for input if the stream has buffers, so that copy releases those of a quiet stream.
func (w *taskWriter) setDeadline(stream int) {
	deadline := time.Time{}
	if w.state.held[stream] {
		deadline = time.Now().Add(w.quiet)
	}
	_ = w.pipes[stream].SetReadDeadline(deadline) // the pipe is open
}

// hold waits until the buffers of a stream have memory. It returns false if ctx ends before.
func (w *taskWriter) hold(ctx context.Context, stream int) bool {
	if w.state.held[stream] {
		return true
	}
	for warned := false; ; warned = true {
		err := w.state.hold(stream)
		if err == nil {
			w.setDeadline(stream)
			return true
		}
		if !warned {
			w.log.ErrorContext(ctx, "no memory for the output of a container, which waits; will retry", slog.Any("err", err))
		}
		select {
		case <-ctx.Done():
			return false
		case <-time.After(memoryPause):
		}
	}
}

// release frees the buffers of a quiet stream.
func (w *taskWriter) release(stream int) {
	w.state.release(stream)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.journal.release()
}

func (w *taskWriter) buffer(stream int) []byte {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.state.buffer(stream, w.state.load().current[stream])
}

// errNoBuffers means that a stream has input, but its buffers have no memory.
var errNoBuffers = errors.New("the buffers have no memory")

// read waits for input and reads it. It returns io.EOF when the stream has ended. A pipe without a
// writer has ended only if the container has written anything or has ended: before that, the container may not
// run yet.
func (w *taskWriter) read(stream int, buffer []byte) (n int, err error) {
	pipe, err := w.pipes[stream].SyscallConn()
	if err != nil {
		return 0, err
	}
	var failed error
	err = pipe.Read(func(fd uintptr) bool {
		if !w.state.held[stream] {
			if waiting, err := unix.IoctlGetInt(int(fd), unix.TIOCINQ); err == nil && waiting > 0 {
				failed = errNoBuffers
				return true
			}
		}
		ran := w.hasOutput() || hasEnded(int(fd)) // first, because the container can start and end after the read
		for {
			n, failed = unix.Read(int(fd), buffer)
			if !errors.Is(failed, unix.EINTR) {
				break
			}
		}
		switch {
		case errors.Is(failed, unix.EAGAIN):
			n, failed = 0, nil
			return false
		case errors.Is(failed, unix.EFAULT): // input has arrived just now
			failed = errNoBuffers
		case failed == nil && n == 0:
			failed = io.EOF
			return ran
		}
		return true
	})
	if err != nil {
		return 0, err
	}
	return max(0, n), failed
}

// hasOutput reports whether the container has written anything.
func (w *taskWriter) hasOutput() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.state.load().seen != 0
}

// recordOutput records that the container has written something.
func (w *taskWriter) recordOutput() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if h := w.state.load(); h.seen == 0 {
		h.seen = 1
		w.state.store(h)
	}
}

// writeLines writes the complete lines at the beginning of a stream's input, whose length is used.
// It returns the length of the rest. At the end of the stream the length is 0.
func (w *taskWriter) writeLines(stream, used int, end bool) int {
	if used > 0 {
		w.recordOutput()
	}
	for used > 0 {
		input := w.buffer(stream)[:used]
		length := batchLength(input, min(maxBatch, w.maxSize), end)
		if length == 0 {
			break
		}
		w.writeBatch(stream, length, used, end && length == used)
		used -= length
	}
	return used
}

// batchLength returns the length of the next batch: complete lines that take at most limit bytes
// in the log, or one line. An incomplete line counts if it fills the buffer or the stream has
// ended. It returns 0 if there is no line yet.
func batchLength(input []byte, limit int64, end bool) (length int) {
	for size := int64(0); length < len(input); {
		line := bytes.IndexByte(input[length:], '\n') + 1
		if line == 0 {
			if length > 0 || !end && len(input) < bufferSize {
				return length
			}
			line = len(input)
		}
		if size += int64(prefixLen + line); length > 0 && size > limit {
			return length
		}
		length += line
	}
	return length
}

// writeBatch writes the first length bytes of a stream's input to the log.
func (w *taskWriter) writeBatch(stream, length, input int, end bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	h := w.state.load()
	w.resume(&h)
	h.batch, h.length, h.input, h.end = int64(stream+1), int64(length), int64(input), 0
	if end {
		h.end = 1
	}
	h.at = max(time.Now().UnixNano(), h.last+1)
	lines := w.format(&h)
	if h.size > 0 && h.size+int64(len(w.text)) > w.maxSize {
		err := w.file.rotate()
		if err == nil {
			h.size = 0
		} else if !w.unrotated && !isHang(err) { // once, because each batch tries it
			w.log.Warn("rotating a log failed, will retry", slog.Any("err", err))
		}
		w.unrotated = err != nil && !isHang(err)
	}
	w.state.store(h)
	w.finishBatch(h, lines, 0)
}

// resume corrects the header after a hang has ended, because the operation that hung has changed the log since.
func (w *taskWriter) resume(h *header) {
	if !w.file.stale || !w.file.awaitLate() {
		return
	}
	h.dropped -= w.file.writtenLate()
	if size, err := w.file.size(); err == nil {
		h.size = size
	}
}

// format formats the batch in h as the text to append to the log, and sets the time of its last
// line. It returns the number of lines. The same header gives the same text.
func (w *taskWriter) format(h *header) (lines int64) {
	stream := int(h.batch - 1)
	input := w.state.buffer(stream, h.current[stream])[:h.length]
	w.text, h.last = (*texts.Get().(*[]byte))[:0], h.at-1
	add := func(l Line) {
		h.last++
		l.Time = h.last
		w.text = w.stamps.appendLine(w.text, l)
	}
	if h.dropped > 0 {
		add(missingLines(h.dropped))
	}
	for ; len(input) > 0; lines++ {
		line, rest, complete := bytes.Cut(input, []byte{'\n'})
		add(Line{Stderr: stream == 1, Partial: !complete && h.end == 0, Text: line})
		input = rest
	}
	return lines
}

// finishBatch appends the text of the batch in h to the log, except its first bytes, which are there
// already. Then it removes the batch from the input. The caller holds w.mu or is the only user.
func (w *taskWriter) finishBatch(h header, lines, written int64) {
	written = min(written, int64(len(w.text)))
	err := w.file.append(w.text[written:], h.size, h.dropped+lines)
	if err == nil {
		h.size += int64(len(w.text))
		h.dropped = 0
	} else {
		if h.dropped == 0 && !errors.Is(err, errRemoved) {
			w.log.Error("writing a log failed, counting the lines that are missing", slog.Any("err", err))
		}
		h.dropped += lines
	}
	w.journal.write(w.text)
	stream := h.batch - 1
	from, to := w.state.buffer(int(stream), h.current[stream]), w.state.buffer(int(stream), 1-h.current[stream])
	copy(to, from[h.length:h.input])
	h.current[stream] = 1 - h.current[stream]
	h.batch = 0
	w.state.store(h)
	clear(from[:h.input])
	if text := w.text; cap(text) <= keptText && !errors.Is(err, errLate) {
		texts.Put(&text)
	}
	w.text = nil
}
