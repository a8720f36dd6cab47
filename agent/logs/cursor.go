package logs

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"io/fs"
	"math"
	"os"
	"sync/atomic"

	"github.com/skep-project/skep/internal/id"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// maxLine limits the length of a line in a raw log. A longer one is returned in parts.
const maxLine = 64 << 10

// A cursor reads the log of one task from its older files to the newest. It follows rotations. At
// the end it can continue later.
type cursor struct {
	task id.ID
	path string // of the newest file; "" until the log exists
	// raw is true for the log of a task that an agent of feature level 1 started: plain output.
	raw bool
	// since and until limit the times of the lines, until exclusively. 0: no limit.
	since, until int64
	// after is the time of the last line that the reader has. 0: none.
	after int64
	// progress grows with each line that the cursor reads or skips.
	progress *atomic.Uint64

	file    *os.File // nil until the log exists
	in      *bufio.Reader
	begun   []byte // beginning of a line at the end of the file
	drained bool   // a newer file exists, and this one was read to its end after that
	done    bool   // the log is complete and was read to its end
}

// Next implements Source.
func (c *cursor) Next() (*localv1.LogLine, error) {
	for {
		c.progress.Add(1)
		text, partial, err := c.readLine()
		if errors.Is(err, io.EOF) || errors.Is(err, fs.ErrNotExist) {
			return nil, nil
		}
		if err != nil {
			return nil, err
		}
		l := Line{Text: text, Partial: partial}
		if !c.raw {
			if l, err = parseLine(text); err != nil {
				continue // another program has changed the log
			}
		}
		if l.Time < c.since && !c.raw || c.until != 0 && l.Time >= c.until {
			continue
		}
		if !c.raw {
			c.since = l.Time + 1 // advance may read the file again
		}
		return &localv1.LogLine{Task: c.task.Bytes(), Time: l.Time, Stderr: l.Stderr, Partial: l.Partial, Text: bytes.Clone(l.Text)}, nil
	}
}

func (c *cursor) close() {
	if c.file != nil {
		_ = c.file.Close() // only read
		c.file = nil
	}
}

// readLine returns the next line without its line break, or io.EOF. partial is true for a part of a
// line of a raw log. The text is valid until the next call.
func (c *cursor) readLine() (text []byte, partial bool, err error) {
	if c.file == nil {
		if err := c.open(c.oldest(), 0); err != nil {
			return nil, false, err
		}
	}
	for {
		part, err := c.in.ReadSlice('\n')
		c.begun = append(c.begun, part...)
		switch {
		case err == nil || len(c.begun) >= maxLine:
			text, c.begun = c.begun, c.begun[:0]
			return bytes.TrimSuffix(text, []byte{'\n'}), err != nil, nil
		case errors.Is(err, bufio.ErrBufferFull):
			continue
		case !errors.Is(err, io.EOF):
			return nil, false, err
		}
		if more, err := c.advance(); err != nil || !more {
			return nil, false, errors.Join(err, io.EOF)
		}
	}
}

// open continues at a position of the log's nth file.
func (c *cursor) open(n int, offset int64) error {
	f, err := os.Open(rotated(c.path, n))
	if err != nil {
		return err
	}
	if _, err := f.Seek(offset, io.SeekStart); err != nil {
		return errors.Join(err, f.Close())
	}
	c.close()
	c.file, c.in, c.drained = f, bufio.NewReaderSize(f, 16<<10), false
	return nil
}

// oldest returns the number of the oldest file that can have lines after c.since.
func (c *cursor) oldest() int {
	n := 0
	for {
		older, err := os.Stat(rotated(c.path, n+1))
		switch {
		case err != nil:
			return n
		case c.raw && older.ModTime().UnixNano() < c.since: // its lines have no times
			return n
		case !c.raw && c.firstTime(n) <= c.since:
			return n
		}
		n++
	}
}

// firstTime returns the time of the first line in the log's nth file, or the latest possible time if it is unknown.
// Modification times cannot replace it: they can be some milliseconds earlier than the last line, and much earlier after the
// host's clock was set back.
func (c *cursor) firstTime(n int) int64 {
	f, err := os.Open(rotated(c.path, n))
	if err != nil {
		return math.MaxInt64
	}
	defer f.Close()
	prefix := make([]byte, prefixLen)
	size, _ := f.ReadAt(prefix, 0) // a part of a line has no time
	l, err := parseLine(prefix[:size])
	if err != nil {
		return math.MaxInt64
	}
	return l.Time
}

// advance continues at the end of a file: with the next file if the log was rotated, or at the
// beginning if the log became shorter: a raw log was emptied, or the writer removed a part of a line
// after a failure. Next skips the lines that it has returned. advance returns false if there is no more
// text now.
func (c *cursor) advance() (more bool, err error) {
	own, err := c.file.Stat()
	if err != nil {
		return false, err
	}
	if at, err := c.file.Seek(0, io.SeekCurrent); err != nil || own.Size() < at {
		if !c.raw { // a line of a raw log goes on in the emptied file
			c.begun = c.begun[:0]
		}
		_, serr := c.file.Seek(0, io.SeekStart)
		return err == nil, errors.Join(err, serr)
	}
	for {
		n, found := c.number(own)
		switch {
		case found && n == 0 || n < 0:
			return false, nil
		case !c.drained:
			c.drained = true // the writer may have appended to it before the rotation
			return true, nil
		case found:
			n--
		}
		if err := c.open(n, 0); err != nil {
			return false, err
		}
		if now, err := c.file.Stat(); err != nil || !os.SameFile(now, own) {
			return err == nil, err
		}
		c.drained = true // rotated once more since
	}
}

// number returns the number of a file of the log. If the file was removed, it returns the oldest
// one; -1 if the log was removed.
func (c *cursor) number(file os.FileInfo) (n int, found bool) {
	for n = 0; ; n++ {
		info, err := os.Stat(rotated(c.path, n))
		if err != nil {
			return n - 1, false
		}
		if os.SameFile(info, file) {
			return n, true
		}
	}
}

// seekTail skips all but the last count lines.
func (c *cursor) seekTail(count uint64) error {
	for n := 0; ; n++ {
		f, err := os.Open(rotated(c.path, n))
		if errors.Is(err, fs.ErrNotExist) {
			return nil // the log is shorter or missing
		}
		if err != nil {
			return err
		}
		start, rest, err := c.tailOffset(f, count)
		if err = errors.Join(err, f.Close()); err != nil {
			return err
		}
		if err := c.open(n, start); err != nil || start > 0 || rest == 0 {
			return err
		}
		count = rest
	}
}

// tailOffset returns where the last count lines of a file begin, and how many are missing in it.
func (c *cursor) tailOffset(f *os.File, count uint64) (start int64, rest uint64, err error) {
	info, err := f.Stat()
	if err != nil {
		return 0, 0, err
	}
	start = info.Size()
	prefix := make([]byte, prefixLen)
	for begin, err := range lineStarts(f, start) {
		if err != nil {
			return 0, 0, err
		}
		c.progress.Add(1)
		complete := c.raw
		if !c.raw {
			n, _ := f.ReadAt(prefix, begin) // a shorter line is at the end of the file
			l, err := parseLine(prefix[:n])
			complete = err == nil && !l.Partial && (c.until == 0 || l.Time < c.until)
		}
		if complete && count == 0 {
			return start, 0, nil
		}
		if complete {
			count--
		}
		start = begin
	}
	return start, count, nil
}

// lineStarts yields where the lines of a file begin, the last line first.
func lineStarts(f io.ReaderAt, size int64) func(yield func(int64, error) bool) {
	return func(yield func(int64, error) bool) {
		block := make([]byte, 32<<10)
		for to := size - 1; to > 0; { // the last byte ends the last line
			from := max(0, to-int64(len(block)))
			part := block[:to-from]
			if _, err := f.ReadAt(part, from); err != nil && !errors.Is(err, io.EOF) {
				yield(0, err)
				return
			}
			for i := bytes.LastIndexByte(part, '\n'); i >= 0; i = bytes.LastIndexByte(part[:i], '\n') {
				if !yield(from+int64(i)+1, nil) {
					return
				}
			}
			to = from
		}
		if size > 0 {
			yield(0, nil)
		}
	}
}
