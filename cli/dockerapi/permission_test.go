package dockerapi

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// managers refuse every call and record its method.
type managers struct{ refused []string }

func (m *managers) Invoke(_ context.Context, method string, _, _ any, _ ...grpc.CallOption) error {
	return m.refuse(method)
}

func (m *managers) NewStream(_ context.Context, _ *grpc.StreamDesc, method string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	return nil, m.refuse(method)
}

func (m *managers) refuse(method string) error {
	m.refused = append(m.refused, path.Base(method))
	return rpc.Errorf(errdefs.ErrPermissionDenied, "%s refused", path.Base(method))
}

// A countedBody is a request body that counts its reads.
type countedBody struct {
	io.Reader
	reads int
}

func (b *countedBody) Read(p []byte) (int, error) {
	b.reads++
	return b.Reader.Read(p)
}

// routePath returns a path that a route serves.
func routePath(route string) (method, target string) {
	method, target, _ = strings.Cut(route, " ")
	return method, strings.NewReplacer("{id}", "x", "{name...}", "x", "{image...}", "x", "{action}", "stop").Replace(target)
}

// TestTheRoleIsCheckedBeforeTheBodyIsRead sends every request that changes something to a server with the role discovery. Only the
// managers record a refusal, so each of them must reach the managers.
func TestTheRoleIsCheckedBeforeTheBodyIsRead(t *testing.T) {
	t.Parallel()
	withoutRole := map[string]bool{
		"POST /auth":                     true, // has a small body, see TestOnlyChangesHaveLargeBodies
		"POST /swarm/init":               true, // served only at the node's own socket, as are the next three
		"POST /swarm/join":               true,
		"POST /swarm/leave":              true,
		"POST /swarm/unlock":             true,
		"POST /containers/{id}/{action}": true, // not supported for any role, as is the next one
		"DELETE /containers/{id}":        true,
		"POST /containers/prune":         true, // changes nothing and reads no body, as do the next two
		"POST /images/prune":             true,
		"POST /build/prune":              true,
	}
	for route := range New(Config{}).routes() {
		method, target := routePath(route)
		if method == http.MethodGet || withoutRole[route] {
			continue
		}
		m, body := &managers{}, &countedBody{Reader: strings.NewReader("{}")}
		s := New(Config{Control: controlv1.NewControlClient(m), Role: modelv1.UserRole_USER_ROLE_DISCOVERY, Log: slog.New(slog.DiscardHandler)})
		w := httptest.NewRecorder()
		s.Handler().ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), method, target, body))
		if w.Code != http.StatusForbidden || body.reads > 0 || len(m.refused) != 1 {
			t.Errorf("%s: status %d, %d reads of the body, the managers refused %q; want 403, none, and one call", route, w.Code, body.reads, m.refused)
		}
	}
}

// TestAChangeNeedsWhatItsMethodNeeds compares the table of this package with the policies of the methods.
func TestAChangeNeedsWhatItsMethodNeeds(t *testing.T) {
	t.Parallel()
	actions, err := rpc.Actions(&controlv1.Control_ServiceDesc)
	if err != nil {
		t.Fatal(err)
	}
	methods := map[string]rpc.Action{}
	for _, a := range actions {
		methods[a.Method] = a
	}
	for route, c := range changes {
		m := &managers{}
		if err := c.attempt(t.Context(), controlv1.NewControlClient(m)); err == nil || len(m.refused) != 1 {
			t.Fatalf("%s: %v after %q, want one call", route, err, m.refused)
		}
		for _, role := range rpc.Roles() {
			if method := methods[m.refused[0]]; rpc.Grants(role, c.need) != method.AllowedFor(role) {
				t.Errorf("%s needs %v, but the role %s may call %s: %v", route, c.need, rpc.RoleName(role), method.Method, method.AllowedFor(role))
			}
		}
	}
}

// TestOnlyChangesHaveLargeBodies sends a login to a server with the role discovery, which may check credentials.
func TestOnlyChangesHaveLargeBodies(t *testing.T) {
	t.Parallel()
	s := New(Config{Role: modelv1.UserRole_USER_ROLE_DISCOVERY, Log: slog.New(slog.DiscardHandler)})
	w, body := httptest.NewRecorder(), strings.NewReader(`{"password":"`+strings.Repeat("x", maxBody/2)+`"}`)
	s.Handler().ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/auth", body))
	if read := body.Size() - int64(body.Len()); w.Code != http.StatusRequestEntityTooLarge || read > 2*maxSmallBody {
		t.Errorf("status %d after %d of %d bytes, want 413 after at most %d", w.Code, read, body.Size(), maxSmallBody)
	}
}

// TestFiltersAreLimited lists networks with filters that would need much memory, or much time for each network.
func TestFiltersAreLimited(t *testing.T) {
	t.Parallel()
	s := New(Config{Control: controlv1.NewControlClient(&managers{}), Role: modelv1.UserRole_USER_ROLE_DISCOVERY, Log: slog.New(slog.DiscardHandler)})
	many := `"x"` + strings.Repeat(`,"x"`, maxFilterValues)
	for filters, want := range map[string]int{
		`{"name":["^front$","back.*","[a-z]{1,20}"]}`:    http.StatusForbidden, // the managers got the request
		`{"name":["((a{100}){100}){100}"]}`:              http.StatusBadRequest,
		`{"name":["` + strings.Repeat("a", 5000) + `"]}`: http.StatusBadRequest,
		`{"id":[` + many + `]}`:                          http.StatusBadRequest,
	} {
		w := httptest.NewRecorder()
		s.Handler().ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/networks?filters="+url.QueryEscape(filters), nil))
		if w.Code != want {
			t.Errorf("%.60s: status %d %.200s, want %d", filters, w.Code, w.Body, want)
		}
	}
}
