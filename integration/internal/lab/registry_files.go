package lab

import (
	"context"
	"io"
	"net"
	"net/http"
	"os"
	"path"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/skep-project/skep/internal/wait"
)

// A RegistryPath describes the network between the hosts and the registry. Zero means no limit.
type RegistryPath struct {
	// HostRate and ConnectionRate limit the layers of the samples in Mbit/s, for each host and for each request.
	HostRate, ConnectionRate float64
	// Delay is added to each request.
	Delay time.Duration
}

// SetRegistryPath applies to the following requests.
func (l *Lab) SetRegistryPath(p RegistryPath) {
	f := l.registry.files
	f.mu.Lock()
	defer f.mu.Unlock()
	f.path, f.hosts = p, nil
}

// layerFiles serves layers from files as a real registry does: with ranges, and with little CPU time. The zero value has no layers.
type layerFiles struct {
	mu    sync.Mutex        // guards the fields below
	files map[string]string // by digest
	path  RegistryPath
	hosts map[string]*rate.Limiter // by address
}

func (f *layerFiles) add(digest, file string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.files == nil {
		f.files = make(map[string]string)
	}
	f.files[digest] = file
}

// plan returns the delay of a request. If it asks for one of the layers, plan also returns the file and its limits.
func (f *layerFiles) plan(r *http.Request) (delay time.Duration, file string, limits []*rate.Limiter) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.hosts == nil {
		f.hosts = make(map[string]*rate.Limiter)
	}
	host, _, _ := net.SplitHostPort(r.RemoteAddr) // the server has set it
	if f.hosts[host] == nil {
		f.hosts[host] = limiterOf(f.path.HostRate)
	}
	return f.path.Delay, f.files[path.Base(r.URL.Path)], []*rate.Limiter{limiterOf(f.path.ConnectionRate), f.hosts[host]}
}

func (f *layerFiles) handler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		delay, name, limits := f.plan(r)
		wait.Sleep(r.Context(), delay)
		if name == "" {
			next.ServeHTTP(w, r)
			return
		}
		file, err := os.Open(name)
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		defer file.Close()
		w.Header().Set("Content-Type", "application/octet-stream")
		http.ServeContent(pacedWriter{w, r.Context(), limits}, r, "", time.Time{}, file)
	})
}

// pacedBytes is the size of the writes of a pacedWriter.
const pacedBytes = 128 << 10

// limiterOf returns a limiter that begins empty, so that a new request does not get a head start. It catches up after a short pause
// of the sender, as a network with buffers does.
func limiterOf(megabits float64) *rate.Limiter {
	if megabits == 0 {
		return rate.NewLimiter(rate.Inf, 0)
	}
	l := rate.NewLimiter(rate.Limit(megabits*1e6/8), 8*pacedBytes)
	l.AllowN(time.Now(), l.Burst())
	return l
}

type pacedWriter struct {
	http.ResponseWriter
	ctx    context.Context // that of the request
	limits []*rate.Limiter
}

// ReadFrom gets the part of a file from [http.ServeContent], and passes the file on so that the kernel sends it.
func (w pacedWriter) ReadFrom(r io.Reader) (sent int64, err error) {
	for part := r.(*io.LimitedReader); part.N > 0 && err == nil; { // from io.CopyN
		n := min(part.N, pacedBytes)
		for _, l := range w.limits {
			if err := l.WaitN(w.ctx, int(n)); err != nil {
				return sent, err
			}
		}
		n, err = io.CopyN(w.ResponseWriter, part.R, n)
		sent, part.N = sent+n, part.N-n
	}
	return sent, err
}
