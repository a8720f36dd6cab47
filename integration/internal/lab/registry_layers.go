package lab

import (
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
)

// heldLayerBytes is the size from which a layer is held. Half of it is more than containerd's unit of progress,
// 1 MiB.
const heldLayerBytes = 4 << 20

// HoldLayers makes the lab's registry send only the first half of each large layer. The pulls of the hosts continue
// when the caller calls release.
func (l *Lab) HoldLayers() (release func()) { return l.registry.layers.hold() }

// A layerGate holds the layers that a registry sends.
type layerGate struct {
	mu       sync.Mutex // guards released
	released chan struct{}
}

func (g *layerGate) hold() (release func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	released := make(chan struct{})
	g.released = released
	return sync.OnceFunc(func() { close(released) })
}

// handler passes answers with layers through the gate.
func (g *layerGate) handler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		g.mu.Lock()
		released := g.released
		g.mu.Unlock()
		if released != nil && r.Method == http.MethodGet && strings.Contains(r.URL.Path, "/blobs/") {
			w = &heldLayer{ResponseWriter: w, released: released, gone: r.Context().Done()}
		}
		next.ServeHTTP(w, r)
	})
}

// A heldLayer is an answer whose second half waits until released or gone is closed.
type heldLayer struct {
	http.ResponseWriter
	released, gone <-chan struct{}
	sent           int
}

// Write implements [http.ResponseWriter].
func (l *heldLayer) Write(p []byte) (int, error) {
	first := len(p)
	if size, err := strconv.Atoi(l.Header().Get("Content-Length")); err == nil && size >= heldLayerBytes {
		first = min(first, max(0, size/2-l.sent))
	}
	n, err := l.ResponseWriter.Write(p[:first])
	l.sent += n
	if err != nil || n == len(p) {
		return n, err
	}
	if err := http.NewResponseController(l.ResponseWriter).Flush(); err != nil {
		return n, err
	}
	select {
	case <-l.released:
	case <-l.gone:
		return n, io.ErrClosedPipe
	}
	rest, err := l.ResponseWriter.Write(p[n:])
	l.sent += rest
	return n + rest, err
}
