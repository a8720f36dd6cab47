package logs

import (
	"context"

	"github.com/skep-project/skep/internal/logline"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// maxMatches limits the matches that a request with tail gets of a task. The newest ones stay.
const maxMatches = 100_000

// matches returns the lines of a source that a Match selects.
type matches struct {
	ctx context.Context //nolint:containedctx // a search can read all files without a result
	logline.Source
	match logline.Match
}

// Next implements Source. A part of a long line counts as a line of its own.
func (m matches) Next() (*localv1.LogLine, error) {
	for m.ctx.Err() == nil {
		l, err := m.Source.Next()
		if l == nil || err != nil {
			return nil, err
		}
		if m.match.Selects(l.GetText()) {
			l.Partial = false
			return l, nil
		}
	}
	return nil, m.ctx.Err()
}

// seekMatches skips all but the last count lines that a Match selects. It reads the whole log for that.
func (c *cursor) seekMatches(ctx context.Context, m logline.Match, count uint64) error {
	scout := &cursor{task: c.task, path: c.path, progress: c.progress, since: c.since, until: c.until}
	defer scout.close()
	var times []int64 // of the last matches
	for {
		l, err := matches{ctx, scout, m}.Next()
		if err != nil {
			return err
		}
		if l == nil {
			break
		}
		if times = append(times, l.GetTime()); uint64(len(times)) > min(count, maxMatches) {
			times = times[1:]
		}
	}
	if c.since = scout.since; len(times) > 0 {
		c.since = times[0]
	}
	return nil
}
