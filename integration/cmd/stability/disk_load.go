package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"
)

const (
	// fileBytes is the size at which a writer starts its file again.
	fileBytes = 64 << 20
	// largeEvery is the number of small writes between two large ones.
	largeEvery = 500
	smallBytes = 4 << 10
	largeBytes = 16 << 20
)

// A diskLoad keeps a disk busy with small writes, each followed by fsync, and occasional
// large ones that fill the disk's queue.
type diskLoad struct {
	dir string // directory on the disk

	mu    sync.Mutex // guards the fields below
	syncs sample
	err   error
}

// write writes to one file until ctx ends.
func (l *diskLoad) write(ctx context.Context, n int) {
	f, err := os.Create(filepath.Join(l.dir, fmt.Sprintf("storm%d", n)))
	if err != nil {
		l.fail(err)
		return
	}
	defer f.Close()
	gust := make([]byte, largeBytes)
	var at int64
	for i := 1; ctx.Err() == nil; i++ {
		size := int64(smallBytes)
		if i%largeEvery == 0 {
			size = largeBytes
		}
		if at+size > fileBytes {
			at = 0
		}
		if _, err := f.WriteAt(gust[:size], at); err != nil {
			l.fail(err)
			return
		}
		at += size
		began := time.Now()
		if err := f.Sync(); err != nil {
			l.fail(err)
			return
		}
		l.mu.Lock()
		l.syncs.add(time.Since(began))
		l.mu.Unlock()
	}
}

func (l *diskLoad) fail(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.err = err
}

func (l *diskLoad) failed() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err
}

func (l *diskLoad) summary() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return "fsync " + l.syncs.reset()
}

// A sample contains the durations since the last reset.
type sample []time.Duration

func (s *sample) add(d time.Duration) { *s = append(*s, d) }

// reset empties the sample and returns a summary of it.
func (s *sample) reset() string {
	if len(*s) == 0 {
		return "none"
	}
	slices.Sort(*s)
	at := func(share float64) time.Duration {
		return (*s)[int(share*float64(len(*s)-1))].Round(100 * time.Microsecond)
	}
	text := fmt.Sprintf("%d: p50 %v p99 %v max %v", len(*s), at(0.5), at(0.99), at(1))
	*s = (*s)[:0]
	return text
}
