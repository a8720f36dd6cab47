package images

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/core/remotes"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"
)

// A download begins as one request. If that is slow and the host offers ranges, the download is split: it asks for the following
// ranges on further connections, for as long as that is faster.
const (
	// A split download holds splitConnections ranges of rangeSize bytes in memory. A node has at most maxSplits of them; other
	// downloads continue with their one request.
	splitConnections = 6
	rangeSize        = 2 << 20
	maxSplits        = 2
	// sampleTime is how long a download must have waited for the network before its rate is known.
	sampleTime = 200 * time.Millisecond
	// minTimeLeft is how long the rest must take at that rate.
	minTimeLeft = time.Second
	// minGain is how many times as fast the ranges must be.
	minGain = 1.5
)

// A rangeTransport gives a successful request to the splitBody that has caused it, if the host offers ranges of the answer.
type rangeTransport struct{ http.RoundTripper }

// splitBodyKey is the context key of the *splitBody of a request.
type splitBodyKey struct{}

func (t rangeTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	body, isForLayer := req.Context().Value(splitBodyKey{}).(*splitBody)
	if !isForLayer {
		return t.RoundTripper.RoundTrip(req)
	}
	if rest := req.Header.Get("Range"); strings.HasSuffix(rest, "-") { // some hosts serve only closed ranges
		req = req.Clone(req.Context())
		req.Header.Set("Range", fmt.Sprint(rest, body.size-1))
	}
	body.origin = nil // the layer is the last answer, after tokens and redirects
	resp, err := t.RoundTripper.RoundTrip(req)
	if err != nil || resp.StatusCode >= http.StatusMultipleChoices {
		return resp, err
	}
	if resp.Header.Get("Accept-Ranges") == "bytes" && resp.Header.Get("Content-Encoding") == "" {
		body.origin = &origin{t.RoundTripper, req}
	}
	return resp, nil
}

// An origin is the request that has returned a layer. Ranges repeat it, so they go to the registry's store and not to the registry.
type origin struct {
	transport http.RoundTripper
	request   *http.Request
}

// read fills data from an offset of a layer that has size bytes.
func (o *origin) read(ctx context.Context, data []byte, offset, size int64) error {
	req, span := o.request.Clone(ctx), fmt.Sprintf("%d-%d", offset, offset+int64(len(data))-1)
	req.Header.Set("Range", "bytes="+span)
	req.Header.Set("Accept-Encoding", "identity")
	resp, err := o.transport.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusPartialContent || resp.Header.Get("Content-Range") != fmt.Sprintf("bytes %s/%d", span, size) {
		return statusError{host: req.URL.Host, code: resp.StatusCode}
	}
	_, err = io.ReadFull(resp.Body, data)
	return err
}

// A splittingFetcher returns bodies that split slow downloads. splits has an element for each split download of the node.
type splittingFetcher struct {
	remotes.Fetcher
	splits chan struct{}
}

func (f splittingFetcher) Fetch(ctx context.Context, desc imagespec.Descriptor) (io.ReadCloser, error) {
	b := &splitBody{splits: f.splits, size: desc.Size}
	whole, err := f.Fetcher.Fetch(context.WithValue(ctx, splitBodyKey{}, b), desc)
	if err != nil {
		return nil, err
	}
	b.whole = whole.(io.ReadSeekCloser) // containerd resumes downloads in this way
	b.ctx, b.cancel = context.WithCancel(ctx)
	return b, nil
}

// A splitBody reads a layer. Only whole can return an error: after a failed range, whole continues for good.
type splitBody struct {
	// whole is the one request. A seek closes it, and the next read opens it again.
	whole        io.ReadSeekCloser
	origin       *origin // nil if whole has not begun, or its host offers no ranges
	size, offset int64

	splits   chan struct{}
	ctx      context.Context // of the requests for ranges
	cancel   context.CancelFunc
	requests sync.WaitGroup

	// ranges is not empty while the download is split. They follow each other.
	ranges []*byteRange
	// hasEnded is true once the download must not ask for further ranges.
	hasEnded bool
	// wholeRate is the rate of whole in bytes per second. The next rate is that of sampled bytes in the time waited.
	wholeRate float64
	sampled   int64
	waited    time.Duration
}

type byteRange struct {
	offset int64
	data   []byte
	done   chan struct{} // closed when data and err are final
	err    error
}

func (r *byteRange) end() int64 { return r.offset + int64(len(r.data)) }

func (b *splitBody) Read(p []byte) (int, error) {
	began, hadBegun := time.Now(), b.origin != nil
	n, err := b.read(p)
	if hadBegun { // the wait for the first byte says nothing about the rate
		b.sampled, b.waited = b.sampled+int64(n), b.waited+time.Since(began)
		b.adapt()
	}
	return n, err
}

func (b *splitBody) read(p []byte) (int, error) {
	if len(b.ranges) > 0 {
		next := b.ranges[0]
		if b.offset < next.offset {
			p = p[:min(int64(len(p)), next.offset-b.offset)]
		} else if <-next.done; next.err == nil {
			return b.readRange(next, p)
		} else {
			b.dropRanges()
		}
	}
	n, err := b.whole.Read(p)
	b.offset += int64(n)
	return n, err
}

// readRange reads from the first range. When that is empty, its buffer gets the range after the last one.
func (b *splitBody) readRange(first *byteRange, p []byte) (int, error) {
	n := copy(p, first.data[b.offset-first.offset:])
	if b.offset += int64(n); b.offset == first.end() {
		b.request(b.ranges[len(b.ranges)-1].end(), first.data)
		if len(b.ranges) == 1 {
			b.dropRanges()
		} else {
			b.ranges = b.ranges[1:]
		}
	}
	_, err := b.whole.Seek(b.offset, io.SeekStart)
	return n, err
}

// adapt splits the download, or ends the split, when the sample is large enough.
func (b *splitBody) adapt() {
	rate := float64(b.sampled) / b.waited.Seconds()
	switch {
	case len(b.ranges) > 0 && b.sampled >= (1+splitConnections)*rangeSize:
		b.hasEnded = b.hasEnded || rate < minGain*b.wholeRate
	case len(b.ranges) == 0 && b.waited >= sampleTime:
		if left := b.size - b.offset; left > 2*rangeSize && float64(left) > rate*minTimeLeft.Seconds() {
			b.wholeRate = rate
			b.split()
		}
	default:
		return
	}
	b.sampled, b.waited = 0, 0
}

// split asks for the first ranges, if the node has room. Meanwhile whole delivers the bytes before them.
func (b *splitBody) split() {
	if b.hasEnded || b.origin == nil {
		return
	}
	select {
	case b.splits <- struct{}{}:
		for offset := b.offset + rangeSize; offset < b.size && len(b.ranges) < splitConnections; offset += rangeSize {
			b.request(offset, make([]byte, rangeSize))
		}
	default:
	}
}

// request appends the range at an offset, unless the layer or the split has ended.
func (b *splitBody) request(offset int64, buffer []byte) {
	if b.hasEnded || b.origin == nil || offset == b.size {
		return
	}
	r, from := &byteRange{offset: offset, data: buffer[:min(rangeSize, b.size-offset)], done: make(chan struct{})}, b.origin
	b.ranges = append(b.ranges, r)
	b.requests.Go(func() {
		defer close(r.done)
		r.err = from.read(b.ctx, r.data, r.offset, b.size)
	})
}

// dropRanges ends the split for good.
func (b *splitBody) dropRanges() {
	b.cancel()
	b.requests.Wait()
	if len(b.ranges) > 0 {
		<-b.splits
	}
	b.ranges, b.hasEnded = nil, true
}

// Seek is called only before the first read, to resume a download.
func (b *splitBody) Seek(offset int64, whence int) (_ int64, err error) {
	b.offset, err = b.whole.Seek(offset, whence)
	return b.offset, err
}

func (b *splitBody) Close() error {
	b.dropRanges()
	return b.whole.Close()
}
