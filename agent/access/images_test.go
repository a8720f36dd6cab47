package access

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/agent/exec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// readingRuntime is a runtime that reads an archive to its end.
type readingRuntime struct{ exec.Runtime }

func (readingRuntime) LoadImages(_ context.Context, archive io.Reader) ([]exec.LoadedImage, error) {
	_, err := io.Copy(io.Discard, archive)
	return nil, err
}

func TestALoadEndsWhenItsClientSendsNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const parts, pause = 3, archiveIdleTimeout - time.Second
		ctx, stop := context.WithTimeout(t.Context(), 24*time.Hour)
		defer stop()
		stream, begin := newStream(ctx), time.Now()
		go func() {
			for range parts {
				time.Sleep(pause)
				stream.requests <- &controlv1.LoadImageRequest{Data: []byte("part")}
			}
		}()
		err := (&Server{Runtime: readingRuntime{}}).LoadImage(ctx, nil, stream)
		if want := parts*pause + archiveIdleTimeout; !strings.Contains(fmt.Sprint(err), "has sent no data for 10m") || time.Since(begin) != want {
			t.Errorf("%v after %v, want an error about the client after %v", err, time.Since(begin), want)
		}
	})
}
