package imagepin_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/imagepin"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func TestOnlyAGeneralRefusalKeepsAServiceFromKeepingItsImage(t *testing.T) {
	t.Parallel()
	running := "web:1@sha256:" + strings.Repeat("0", 64)
	away := errors.New("away")
	for _, tt := range []struct{ answer, want error }{
		{away, nil},
		{imagepin.GeneralRefusal(away), away},
		{errdefs.ErrPermissionDenied, errdefs.ErrPermissionDenied},
	} {
		r := imagepin.New(func(context.Context, *controlv1.ResolveImageRequest) (*controlv1.ResolveImageResponse, error) {
			return nil, tt.answer
		}, func(warning string) { t.Errorf("got the warning %q, want none", warning) })
		got, err := r.Pin(t.Context(), "web:1", running, "web", nil)
		if keeps := tt.want == nil; !errors.Is(err, tt.want) || (got == running) != keeps || r.IsUnchecked("web:1") != keeps {
			t.Errorf("%v: got %q, %v and the unchecked tags %q; want the error %v", tt.answer, got, err, r.Unchecked(), tt.want)
		}
	}
}

func TestASilentRegistryCostsOneWait(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := imagepin.New(func(ctx context.Context, _ *controlv1.ResolveImageRequest) (*controlv1.ResolveImageResponse, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}, func(warning string) { t.Errorf("got the warning %q, want none", warning) })
		began := time.Now()
		for _, image := range []string{"r.test/web:1", "r.test/db:1"} {
			if _, err := r.Pin(t.Context(), image, "", "", nil); !errors.Is(err, imagepin.ErrNoAnswer) {
				t.Errorf("%s: got %v, want %v", image, err, imagepin.ErrNoAnswer)
			}
		}
		if got, want := time.Since(began), 10*time.Second; got != want {
			t.Errorf("waited %v, want %v", got, want)
		}
	})
}
