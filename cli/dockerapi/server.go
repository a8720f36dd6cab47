// Package dockerapi serves Docker's Engine API for a swarm, so that the docker command and other
// clients of Docker can use it.
//
// It translates the requests into calls of the control API, and the answers back. The managers check
// each request and the permissions of the caller. In the daemon of a worker, an [Inventory] does so for the requests
// that read the node's containers and volumes. The package stores nothing but the exit codes of
// programs in containers. Whoever opens the listener decides who may connect to it.
//
// Invariant: a request with a setting of Docker that the swarm does not have is refused by the name of the
// setting, see checkServed.
package dockerapi

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// Limits of the server. More than maxConns connections wait.
const (
	maxConns  = 256
	maxHeader = 64 << 10 // X-Registry-Auth can contain long tokens
	// stopGrace limits how long open requests may take when the server stops.
	stopGrace = time.Second
)

// The versions of the API that the server speaks, 1.24 to 1.50.
const (
	oldestMinor = 24
	newestMinor = 50
)

// Config configures a Server. Control and Log are required.
type Config struct {
	// Control makes the calls. The managers see its user as the caller.
	Control controlv1.ControlClient
	// Local makes the calls about the node on which the server runs: to create, join, leave or unlock a swarm.
	// If nil, they are refused.
	Local localv1.LocalClient
	// Role is the role of that user. Zero means all permissions. The server uses it only to avoid calls
	// that the managers would refuse.
	Role modelv1.UserRole
	// Node is set if the server runs in the daemon of a node. It then lists only the containers of that node, as a Docker
	// daemon does.
	Node Node
	// AllContainers lists the containers of all nodes although Node is set. A worker knows only its own.
	AllContainers bool
	// OwnVolumes limits the volumes to those of Node, under their plain names, also on a worker. Otherwise the server has those of
	// all nodes.
	OwnVolumes bool
	// CheckLogin asks a registry whether it accepts credentials. Its errors do not quote them. If nil,
	// "docker login" accepts all credentials.
	CheckLogin func(ctx context.Context, auth *modelv1.RegistryAuth) error
	// Log receives the server's log records.
	Log *slog.Logger
}

// A Server serves the API.
type Server struct {
	api           controlv1.ControlClient
	local         localv1.LocalClient
	role          modelv1.UserRole
	own           Node
	allContainers bool
	ownVolumes    bool
	checkLogin    func(ctx context.Context, auth *modelv1.RegistryAuth) error
	log           *slog.Logger
	execs         executions
	bodies        chan struct{} // one value for each body of a change in memory
}

// New returns a server. Call Serve to start it.
func New(cfg Config) *Server {
	return &Server{
		api: cfg.Control, local: cfg.Local, role: cfg.Role, own: cfg.Node, allContainers: cfg.AllContainers, ownVolumes: cfg.OwnVolumes,
		checkLogin: cfg.CheckLogin, log: cfg.Log, bodies: make(chan struct{}, maxBodies),
	}
}

// permits reports whether the user has a permission.
func (s *Server) permits(need rpcv1.Need) bool {
	return s.role == modelv1.UserRole_USER_ROLE_UNSPECIFIED || rpc.Grants(s.role, need)
}

// Serve serves the API on l until ctx ends, and closes l.
func (s *Server) Serve(ctx context.Context, l net.Listener) error {
	server := &http.Server{
		Handler:           s.Handler(),
		BaseContext:       func(net.Listener) context.Context { return ctx }, // ends streams
		ReadHeaderTimeout: 10 * time.Second,
		IdleTimeout:       2 * time.Minute,
		MaxHeaderBytes:    maxHeader,
		ErrorLog:          slog.NewLogLogger(s.log.Handler(), slog.LevelDebug),
	}
	ended := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(ended)
		grace, end := context.WithTimeout(context.WithoutCancel(ctx), stopGrace)
		defer end()
		if err := server.Shutdown(grace); err != nil {
			_ = server.Close() // ends the requests that exceed stopGrace
		}
	})
	err := server.Serve(limitedListener{Listener: l, open: make(chan struct{}, maxConns), ended: ctx.Done()})
	if !stop() {
		<-ended
	}
	if err != nil && ctx.Err() == nil {
		return fmt.Errorf("serve Docker's API at %s: %w", l.Addr(), err)
	}
	return nil
}

// Handler returns the handler of all requests.
func (s *Server) Handler() http.Handler {
	mux := http.NewServeMux()
	for route, h := range s.routes() {
		mux.Handle(route, s.checked(route, h))
	}
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) { writeError(w, refuseRoute(r)) })
	return withVersion(mux)
}

// routes returns the handlers of all requests.
func (s *Server) routes() map[string]http.Handler {
	all := map[string]http.Handler{
		"GET /_ping":                   http.HandlerFunc(s.ping),
		"GET /events":                  http.HandlerFunc(s.watchEvents),
		"GET /services/{id}/logs":      http.HandlerFunc(s.serviceLogs),
		"GET /tasks/{id}/logs":         http.HandlerFunc(s.taskLogs),
		"GET /containers/{id}/logs":    http.HandlerFunc(s.containerLogs),
		"GET /containers/{id}/stats":   http.HandlerFunc(s.containerStats),
		"GET /containers/{id}/archive": http.HandlerFunc(s.getArchive), // also HEAD
		"POST /images/create":          http.HandlerFunc(s.pullImage),
		"POST /exec/{id}/start":        http.HandlerFunc(s.startExec),
	}
	for route, h := range s.answers() {
		all[route] = h
	}
	return all
}

// answers returns the handlers of the requests that have one answer.
func (s *Server) answers() map[string]handler {
	return map[string]handler{
		"GET /version":            s.version,
		"GET /info":               s.info,
		"POST /auth":              s.login,
		"GET /swarm":              s.getSwarm,
		"POST /swarm/update":      s.updateSwarm,
		"GET /swarm/unlockkey":    s.getUnlockKey,
		"POST /swarm/init":        s.initSwarm,
		"POST /swarm/join":        s.joinSwarm,
		"POST /swarm/leave":       s.leaveSwarm,
		"POST /swarm/unlock":      s.unlockSwarm,
		"GET /nodes":              s.listNodes,
		"GET /nodes/{id}":         s.getNode,
		"POST /nodes/{id}/update": s.updateNode,
		"DELETE /nodes/{id}":      s.removeNode,

		"GET /services":                s.listServices,
		"GET /services/{id}":           s.getService,
		"POST /services/create":        s.createService,
		"POST /services/{id}/update":   s.updateService,
		"DELETE /services/{id}":        s.removeService,
		"GET /tasks":                   s.listTasks,
		"GET /tasks/{id}":              s.getTask,
		"GET /distribution/{image...}": s.getDistribution,

		"GET /networks":         s.listNetworks,
		"GET /networks/{id}":    s.getNetwork,
		"POST /networks/create": s.createNetwork,
		"POST /networks/prune":  s.pruneNetworks,
		"DELETE /networks/{id}": s.removeNetwork,

		"GET /secrets":              s.listSecrets,
		"GET /secrets/{id}":         s.getSecret,
		"POST /secrets/create":      s.createSecret,
		"POST /secrets/{id}/update": s.updateSecret,
		"DELETE /secrets/{id}":      s.removeSecret,
		"GET /configs":              s.listConfigs,
		"GET /configs/{id}":         s.getConfig,
		"POST /configs/create":      s.createConfig,
		"POST /configs/{id}/update": s.updateConfig,
		"DELETE /configs/{id}":      s.removeConfig,

		"GET /volumes":              s.listVolumes,
		"GET /volumes/{name...}":    s.getVolume,
		"POST /volumes/create":      s.createVolume,
		"POST /volumes/prune":       s.pruneVolumes,
		"PUT /volumes/{name...}":    s.updateVolume,
		"DELETE /volumes/{name...}": s.removeVolume,

		"GET /containers/json":           s.listContainers,
		"GET /containers/{id}/json":      s.getContainer,
		"GET /containers/{id}/top":       s.listProcesses,
		"PUT /containers/{id}/archive":   s.putArchive,
		"POST /containers/{id}/exec":     s.createExec,
		"GET /exec/{id}/json":            s.getExec,
		"POST /exec/{id}/resize":         s.resizeExec,
		"POST /containers/{id}/{action}": s.refuseContainer,
		"DELETE /containers/{id}":        s.refuseContainer,

		"GET /images/json":       emptyList,
		"GET /images/{name...}":  s.getImage,
		"GET /plugins":           emptyList,
		"GET /plugins/{name...}": noPlugin,
		"GET /system/df":         s.getDiskUsage,
		"POST /containers/prune": nothingPruned("ContainersDeleted"),
		"POST /images/prune":     nothingPruned("ImagesDeleted"),
		"POST /build/prune":      nothingPruned("CachesDeleted"),
	}
}

// versionPrefix matches the version in a path, which is optional.
var versionPrefix = lazy.Regexp(`^/v([0-9]{1,4})\.([0-9]{1,4})(/|$)`)

// withVersion removes the version from the path, and refuses versions that the server does not speak.
// Every answer has the headers from which clients choose their version.
func withVersion(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Api-Version", apiVersion(newestMinor))
		w.Header().Set("Ostype", "linux")
		w.Header().Set("Server", serverName())
		limitBody(w, r)
		m := versionPrefix().FindStringSubmatch(r.URL.Path)
		if m == nil {
			next.ServeHTTP(w, r)
			return
		}
		if err := checkVersion(m[1], m[2]); err != nil {
			writeError(w, err)
			return
		}
		minor, _ := strconv.Atoi(m[2]) // it has only a few digits
		r = r.WithContext(context.WithValue(r.Context(), versionKey{}, minor))
		http.StripPrefix("/v"+m[1]+"."+m[2], next).ServeHTTP(w, r)
	})
}

// versionKey is the key of the version of the API in a request's context.
type versionKey struct{}

// clientVersion returns the version of the API that the client speaks, 1.N. It is the newest one if the path has none.
func clientVersion(r *http.Request) int {
	if minor, ok := r.Context().Value(versionKey{}).(int); ok {
		return minor
	}
	return newestMinor
}

func checkVersion(major, minor string) error {
	first, _ := strconv.Atoi(major) // both have only a few digits
	second, _ := strconv.Atoi(minor)
	switch {
	case first > 1 || first == 1 && second > newestMinor:
		return rpc.Errorf(errdefs.ErrInvalidArgument, "client version %s.%s is too new. Maximum supported API version is %s", major, minor, apiVersion(newestMinor))
	case first < 1 || second < oldestMinor:
		return rpc.Errorf(errdefs.ErrInvalidArgument, "client version %s.%s is too old. Minimum supported API version is %s, please upgrade your client to a newer version",
			major, minor, apiVersion(oldestMinor))
	}
	return nil
}

func apiVersion(minor int) string { return "1." + strconv.Itoa(minor) }

// ping answers without a call, because clients send it before each request.
func (s *Server) ping(w http.ResponseWriter, _ *http.Request) {
	h := w.Header()
	h.Set("Docker-Experimental", "false")
	h.Set("Swarm", "active/manager")
	if s.onWorker() {
		h.Set("Swarm", "active/worker")
	}
	h.Set("Cache-Control", "no-cache, no-store, must-revalidate")
	h.Set("Content-Type", "text/plain; charset=utf-8")
	_, _ = io.WriteString(w, "OK") // fails if the client has disconnected
}

// A handler serves one kind of request.
type handler func(r *http.Request) (response, error)

// A response is the answer to a request without an error.
type response struct {
	status int // 0: 200
	body   any // nil: none
}

func (h handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	resp, err := h(r)
	if err != nil {
		writeError(w, err)
		return
	}
	if resp.status == 0 {
		resp.status = http.StatusOK
	}
	writeJSON(w, resp.status, resp.body)
}

func writeJSON(w http.ResponseWriter, status int, body any) {
	if body == nil {
		w.WriteHeader(status)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	enc := json.NewEncoder(w)
	enc.SetEscapeHTML(false)
	_ = enc.Encode(body) // fails if the client has disconnected
}

// A streamedAnswer is an answer of many parts. Until the first part, an error can replace it.
type streamedAnswer struct {
	w           http.ResponseWriter
	contentType string
	begun       bool
}

// begin writes the header, unless that has happened.
func (a *streamedAnswer) begin() {
	if !a.begun {
		a.begun = true
		a.w.Header().Set("Content-Type", a.contentType)
		a.w.WriteHeader(http.StatusOK)
	}
}

// flush sends what was written. It fails if the client has disconnected.
func (a *streamedAnswer) flush() error { return http.NewResponseController(a.w).Flush() }

// end ends the answer. After the first part, a client sees an error only as the end of the stream.
func (a *streamedAnswer) end(err error) {
	if err != nil && !a.begun {
		writeError(a.w, err)
		return
	}
	a.begin()
}
