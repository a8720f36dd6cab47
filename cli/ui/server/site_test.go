package server

import (
	"bytes"
	"cmp"
	"context"
	"html"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/uitest"
	"github.com/skep-project/skep/cli/ui/view"
)

// A site is the server of an invented swarm, in virtual time.
type site struct {
	*testing.T
	*Server
	swarm *uitest.Swarm
}

// serve calls test when the server knows everything about the swarm. Its viewer is an admin, unless the swarm has Grants.
func serve(t *testing.T, build func() *uitest.Swarm, test func(*site)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		swarm := build()
		watcher := state.NewWatcher(swarm.List)
		defer watcher.View()()
		var running sync.WaitGroup
		running.Go(func() { watcher.Run(t.Context()) })
		t.Cleanup(running.Wait)
		time.Sleep(4500 * time.Millisecond)
		test(&site{t, New(Config{Watcher: watcher, Control: swarm.Managers[0], Viewer: view.Viewer{Name: "ops", Role: swarm.Role(), Grants: swarm.Grants}}), swarm})
	})
}

func (s *site) do(r *http.Request) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	s.ServeHTTP(w, r)
	return w
}

func (s *site) get(path string) string {
	return s.do(httptest.NewRequest("GET", path, nil)).Body.String()
}

var hiddenFields = regexp.MustCompile(`<input type="(?:hidden|number)" name="(\w+)" value="(\w*)"`)

// fill returns the form of an action, with what a user types: pairs of names and values.
func (s *site) fill(path string, typed ...string) url.Values {
	form := url.Values{}
	for _, m := range hiddenFields.FindAllStringSubmatch(s.get(path), -1) {
		form.Set(m[1], m[2])
	}
	for i := 0; i < len(typed); i += 2 {
		form.Set(typed[i], typed[i+1])
	}
	return form
}

func (s *site) post(path string, form url.Values) *httptest.ResponseRecorder {
	r := httptest.NewRequest("POST", path, strings.NewReader(form.Encode()))
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	return s.do(r)
}

// A tab is the stream of a page.
type tab struct {
	httptest.ResponseRecorder
	close func()

	mu   sync.Mutex // guards sent
	sent bytes.Buffer
}

func (tb *tab) Write(p []byte) (int, error) {
	tb.mu.Lock()
	defer tb.mu.Unlock()
	return tb.sent.Write(p)
}

func (tb *tab) WriteString(text string) (int, error) { return tb.Write([]byte(text)) }

// read returns what the stream has sent since the last call, up to some time from now.
func (tb *tab) read(d time.Duration) string {
	time.Sleep(d)
	tb.mu.Lock()
	defer tb.mu.Unlock()
	defer tb.sent.Reset()
	return tb.sent.String()
}

var liveAttribute = regexp.MustCompile(` data-live="([^"]*)"`)

// follow opens the stream of a page.
func (s *site) follow(page string) *tab {
	ctx, stop := context.WithCancel(s.Context())
	var running sync.WaitGroup
	tb := &tab{close: func() { stop(); running.Wait() }}
	running.Go(func() {
		s.ServeHTTP(tb, httptest.NewRequestWithContext(ctx, "GET", html.UnescapeString(liveAttribute.FindStringSubmatch(page)[1]), nil))
	})
	s.Cleanup(tb.close)
	return tb
}

// wantTexts fails the test unless some HTML contains each text.
func (s *site) wantTexts(what, markup string, texts ...string) {
	s.Helper()
	for _, text := range texts {
		if !strings.Contains(html.UnescapeString(markup), text) {
			s.Errorf("%s lacks %q:\n%.3000s", what, text, cmp.Or(mainElement.FindString(markup), markup))
		}
	}
}

// wantOnPage fails the test unless a page contains each text.
func (s *site) wantOnPage(path string, texts ...string) {
	s.Helper()
	s.wantTexts(path, s.get(path), texts...)
}
