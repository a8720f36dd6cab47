package images

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/opencontainers/go-digest"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/time/rate"
)

// A layerStore is a registry that redirects to its store, with rates in MB/s and in virtual time.
type layerStore struct {
	layer                    []byte
	connectionRate, linkRate float64
	// answerRange changes the answer to the request for the nth range of a split. It may be nil.
	answerRange  func(n int32, resp *http.Response)
	offersRanges bool

	link               *rate.Limiter
	atRegistry, ranges atomic.Int32
}

func (s *layerStore) RoundTrip(req *http.Request) (*http.Response, error) {
	time.Sleep(30 * time.Millisecond)
	w := httptest.NewRecorder()
	if strings.HasSuffix(req.Header.Get("Range"), "-") {
		return nil, errors.New("this registry serves only closed ranges")
	}
	if req.URL.Host != "store.test" {
		s.atRegistry.Add(1)
		http.Redirect(w, req, "https://store.test/layer?signature=x", http.StatusTemporaryRedirect)
		return w.Result(), nil
	}
	http.ServeContent(w, req, "", time.Time{}, bytes.NewReader(s.layer))
	resp := w.Result()
	resp.Request, resp.Body = req, io.NopCloser(&slowReader{resp.Body, req, []*rate.Limiter{megabytes(s.connectionRate), s.link}})
	if !s.offersRanges {
		resp.Header.Del("Accept-Ranges")
	}
	if resp.ContentLength <= rangeSize {
		if n := s.ranges.Add(1); s.answerRange != nil {
			s.answerRange(n, resp)
		}
	}
	return resp, nil
}

const packetBytes = 64 << 10

func megabytes(perSecond float64) *rate.Limiter {
	return rate.NewLimiter(rate.Limit(perSecond*1e6), packetBytes)
}

type slowReader struct {
	io.Reader
	request *http.Request
	limits  []*rate.Limiter
}

func (r *slowReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p[:min(len(p), packetBytes)])
	for _, l := range r.limits {
		if err := l.WaitN(r.request.Context(), n); err != nil {
			return 0, err
		}
	}
	return n, err
}

// download reads the layer from an offset through containerd's fetcher, and checks its bytes.
func (s *layerStore) download(t *testing.T, splits chan struct{}, offset int64) {
	t.Helper()
	hosts := docker.ConfigureDefaultRegistries(docker.WithClient(&http.Client{Transport: rangeTransport{s}}))
	fetcher, err := newResolver(hosts).Fetcher(t.Context(), "registry.test/app:1")
	if err != nil {
		t.Fatal(err)
	}
	body, err := splittingFetcher{fetcher, splits}.Fetch(t.Context(), imagespec.Descriptor{Digest: digest.FromString("layer"), Size: int64(len(s.layer))})
	if err != nil {
		t.Fatal(err)
	}
	defer body.Close()
	if _, err := body.(io.Seeker).Seek(offset, io.SeekStart); err != nil {
		t.Fatal(err)
	}
	var got bytes.Buffer
	got.Grow(len(s.layer) + bytes.MinRead)
	if _, err := got.ReadFrom(body); err != nil || !bytes.Equal(got.Bytes(), s.layer[offset:]) {
		t.Errorf("got %d bytes and %v, want the layer", got.Len(), err)
	}
}

var largeLayer = sync.OnceValue(func() []byte {
	layer := make([]byte, 50e6)
	_, _ = rand.NewChaCha8([32]byte{}).Read(layer)
	return layer
})

func TestADownloadUsesRangesOnlyWhereTheyHelp(t *testing.T) {
	failFrom := func(first int32, spoil func(*http.Response)) func(int32, *http.Response) {
		return func(n int32, resp *http.Response) {
			if n >= first {
				spoil(resp)
			}
		}
	}
	for name, c := range map[string]struct {
		store                *layerStore
		offset               int64
		within               time.Duration
		mostRanges, requests int32 // requests are those to the registry
	}{
		"slow connections":   {&layerStore{connectionRate: 5, linkRate: 125, offersRanges: true}, 0, 2500 * time.Millisecond, 23, 1},
		"a resumed download": {&layerStore{connectionRate: 5, linkRate: 125, offersRanges: true}, 20e6 + 1, 2 * time.Second, 13, 1},
		"a fast connection":  {&layerStore{connectionRate: 125, linkRate: 125, offersRanges: true}, 0, time.Second, 0, 1},
		"a slow link":        {&layerStore{connectionRate: 125, linkRate: 5, offersRanges: true}, 0, 10300 * time.Millisecond, 2 * splitConnections, 2},
		"no offer of ranges": {&layerStore{connectionRate: 5, linkRate: 125}, 0, 10100 * time.Millisecond, 0, 1},
		"refused ranges": {&layerStore{connectionRate: 5, linkRate: 125, offersRanges: true, answerRange: failFrom(1, func(r *http.Response) {
			r.StatusCode = http.StatusRequestedRangeNotSatisfiable
		})}, 0, 10100 * time.Millisecond, splitConnections, 1},
		"other bytes than asked for": {&layerStore{connectionRate: 5, linkRate: 125, offersRanges: true, answerRange: failFrom(1, func(r *http.Response) {
			r.Header.Set("Content-Range", "bytes 0-2097151/50000000")
			r.Body = io.NopCloser(bytes.NewReader(largeLayer()))
		})}, 0, 10100 * time.Millisecond, splitConnections, 1},
		"a signature that expires": {&layerStore{connectionRate: 5, linkRate: 125, offersRanges: true, answerRange: failFrom(10, func(r *http.Response) {
			r.StatusCode = http.StatusForbidden
		})}, 0, 8 * time.Second, 10 + splitConnections, 2},
		"a range that breaks": {&layerStore{connectionRate: 5, linkRate: 125, offersRanges: true, answerRange: failFrom(10, func(r *http.Response) {
			r.Body = io.NopCloser(io.LimitReader(r.Body, 100))
		})}, 0, 8 * time.Second, 10 + splitConnections, 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, splits, began := c.store, make(chan struct{}, 1), time.Now()
				s.layer, s.link = largeLayer(), megabytes(s.linkRate)
				s.download(t, splits, c.offset)
				if took := time.Since(began); took > c.within || s.ranges.Load() > c.mostRanges || s.atRegistry.Load() != c.requests {
					t.Errorf("took %v with %d ranges and %d requests to the registry, want at most %v and %d, and %d",
						took, s.ranges.Load(), s.atRegistry.Load(), c.within, c.mostRanges, c.requests)
				}
				if len(splits) > 0 {
					t.Error("the download has not returned its place")
				}
			})
		})
	}
}

func TestADownloadIsNotSplitWhileTheNodeHasNoRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &layerStore{layer: largeLayer(), connectionRate: 5, link: megabytes(125), offersRanges: true}
		splits := make(chan struct{}, 1)
		splits <- struct{}{}
		time.AfterFunc(5*time.Second, func() {
			if n := s.ranges.Load(); n > 0 {
				t.Errorf("%d ranges without room", n)
			}
			<-splits
		})
		if s.download(t, splits, 0); s.ranges.Load() == 0 {
			t.Error("no ranges after another download has made room")
		}
	})
}
