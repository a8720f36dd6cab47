package logs

import (
	"errors"
	"strconv"
)

// A taskLog is the log of one task on a disk that can hang. Its methods return errHung or errLate when pause ends the wait.
// One goroutine at a time may use it.
type taskLog struct {
	lane     lane
	failures *failures
	file     logFile // only operations of the lane change it
	// stale is true after a hang, until size has read the size of the file again.
	stale bool
	// lateLines is the number of lines that a late append has written or reported as missing, if it succeeds.
	lateLines int64
	// pause waits for a moment during a hang. It returns false at once if the caller cannot wait any longer.
	pause func() bool
}

// run runs work, and waits for a hung disk for as long as pause allows.
func (l *taskLog) run(work func() error) error {
	err := l.lane.run(work)
	for isHang(err) && l.pause() {
		if errors.Is(err, errHung) {
			err = l.lane.run(work)
		} else if !l.lane.isBusy() {
			err = l.lane.last.err
		}
	}
	l.stale = l.stale || isHang(err)
	return err
}

// awaitLate waits until no operation that was left behind runs. It returns false if pause does not allow that.
func (l *taskLog) awaitLate() bool {
	for l.lane.isBusy() {
		if !l.pause() {
			return false
		}
	}
	return true
}

// size opens the file and returns its size.
func (l *taskLog) size() (int64, error) {
	size := new(int64)
	err := l.run(func() (err error) {
		*size, err = l.file.open()
		return err
	})
	if isHang(err) {
		return 0, err
	}
	l.stale = false
	return *size, err
}

func (l *taskLog) rotate() error {
	if l.stale {
		return errHung
	}
	return l.run(l.file.rotate)
}

// append is logFile.append for a text that covers a number of lines. After errLate, the caller must not change text.
func (l *taskLog) append(text []byte, size, lines int64) error {
	if l.stale {
		return errHung
	}
	err := l.run(func() error { return l.file.append(text, size) })
	if errors.Is(err, errLate) {
		l.lateLines = lines
	}
	l.failures.record(err)
	return err
}

// writtenLate returns the lines that were counted as missing, but have reached the log since the last call. The lane must not be busy.
func (l *taskLog) writtenLate() (lines int64) {
	if l.lateLines > 0 && l.lane.last.err == nil {
		lines = l.lateLines
	}
	l.lateLines = 0
	return lines
}

// close closes the file. If the disk hangs, the garbage collector closes it later.
func (l *taskLog) close() {
	_ = l.lane.run(func() error { l.file.close(); return nil }) // only a hang is possible
}

// missingLines returns the line that takes the place of dropped ones, without its time.
func missingLines(n int64) Line {
	return Line{Stderr: true, Text: []byte("skep: " + strconv.FormatInt(n, 10) + " lines are missing here, because they could not be written to the disk")}
}
