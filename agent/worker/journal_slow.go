package worker

import "time"

// commitPatience limits how long the worker waits for a commit. It then goes on, but starts no task of that commit before its end.
const commitPatience = 500 * time.Millisecond

// commitSoon commits b without the caller, and then calls ended. Further calls for b do nothing, so a hung disk holds at most
// two goroutines.
func (j *Journal) commitSoon(b *batch, ended func()) {
	b.begin.Do(func() {
		j.committing.Go(func() {
			_ = j.commit(b) // onFailureChange gets the error
			ended()
		})
	})
}

// await waits for the commit of b, at most for commitPatience, and not at all while an earlier commit is late.
func (j *Journal) await(b *batch) {
	j.mu.Lock()
	late := j.late.pending()
	j.mu.Unlock()
	if late {
		return
	}
	select {
	case <-b.ended:
	case <-time.After(commitPatience):
		j.mu.Lock()
		defer j.mu.Unlock()
		j.late = b
	}
}

// progress returns the batch that is being written, and the next one if it has writes. Both can be nil. It drops the queued
// writes that later ones replace, so that the queue of a hung disk has each row once.
func (j *Journal) progress() (writing, next *batch) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.writing.pending() {
		writing, j.open.writes = j.writing, lastWrites(j.open.writes)
	}
	if len(j.open.writes) > 0 {
		next = j.open
	}
	return writing, next
}
