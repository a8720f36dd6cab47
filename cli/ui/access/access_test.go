package access

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// A site is a gate in front of a page that says "page".
type site struct {
	*Gate
	announced []string
}

func newSite() *site {
	s := &site{}
	s.Gate = NewGate(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "page") }), 7777,
		func(link string) { s.announced = append(s.announced, link) })
	return s
}

// ask sends a request. headers are pairs of names and values.
func (s *site) ask(method, target string, headers ...string) *httptest.ResponseRecorder {
	r, w := httptest.NewRequest(method, "http://127.8.9.10:7777"+target, nil), httptest.NewRecorder()
	for i := 0; i < len(headers); i += 2 {
		if r.Header.Set(headers[i], headers[i+1]); headers[i] == "Host" {
			r.Host = headers[i+1]
		}
	}
	s.ServeHTTP(w, r)
	return w
}

// login returns the header Cookie of a browser that has opened a link.
func (s *site) login() string {
	cookie, _, _ := strings.Cut(s.ask("GET", s.NewLink()).Header().Get("Set-Cookie"), ";")
	return cookie
}

func TestALinkGivesACookieThatScriptsAndOtherSitesCannotUse(t *testing.T) {
	s := newSite()
	link := s.NewLink()
	if _, code, _ := strings.Cut(link, "code="); len(code)*5 < 128 {
		t.Errorf("the code of %s has less than 128 bits", link)
	}
	w := s.ask("GET", link)
	cookies := w.Result().Cookies()
	if w.Code != http.StatusSeeOther || w.Header().Get("Location") != "/" || len(cookies) != 1 {
		t.Fatalf("got status %d and headers %v, want a cookie and a redirect to /", w.Code, w.Header())
	}
	if c := cookies[0]; !c.HttpOnly || c.SameSite != http.SameSiteStrictMode || c.Domain != "" || strings.Contains(link, c.Value) {
		t.Errorf("got the cookie %v, want HttpOnly, SameSite=Strict, no domain and another value than the code", c)
	}
	if got := s.ask("GET", "/", "Cookie", cookies[0].Name+"="+cookies[0].Value).Body.String(); got != "page" {
		t.Errorf("with the cookie: got %q, want the page", got)
	}
}

func TestALinkWorksOnceAndForOneMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite()
		for _, c := range []struct {
			name   string
			before func(link string)
			want   int
		}{
			{"just in time", func(string) { time.Sleep(LinkLife - time.Second) }, http.StatusSeeOther},
			{"after a wrong code", func(string) { s.ask("GET", "/login?code=guess") }, http.StatusSeeOther},
			{"too late", func(string) { time.Sleep(LinkLife) }, http.StatusUnauthorized},
			{"a second time", func(link string) { s.ask("GET", link) }, http.StatusUnauthorized},
			{"after a newer link", func(string) { s.NewLink() }, http.StatusUnauthorized},
		} {
			link := s.NewLink()
			c.before(link)
			if w := s.ask("GET", link); w.Code != c.want || (w.Header().Get("Set-Cookie") != "") != (c.want == http.StatusSeeOther) {
				t.Errorf("%s: got status %d and headers %v, want %d", c.name, w.Code, w.Header(), c.want)
			}
		}
	})
}

func TestANewLinkGoesOnlyToTheTerminal(t *testing.T) {
	s := newSite()
	s.login()
	if s.ask("GET", "/", "Sec-Fetch-Site", "cross-site"); len(s.announced) != 0 {
		t.Errorf("another site has caused the links %q", s.announced)
	}
	w := s.ask("GET", "/", "Sec-Fetch-Site", "none")
	if s.ask("GET", "/"); len(s.announced) != 1 || strings.Contains(w.Body.String(), "code=") {
		t.Fatalf("got the links %q and the answer %q, want one link that is not in the answer", s.announced, w.Body)
	}
	if w := s.ask("GET", s.announced[0]); w.Code != http.StatusSeeOther {
		t.Errorf("the new link has the status %d", w.Code)
	}
}

// requests contains a request of each kind. "COOKIE" stands for that of a login.
var requests = []struct {
	name, method, target string
	headers              []string
	want                 int
}{
	{"a page", "GET", "/", []string{"Cookie", "COOKIE"}, 200},
	{"a page through ssh", "GET", "/", []string{"Cookie", "COOKIE", "Host", "localhost:1234"}, 200},
	{"a page through ssh with IPv6", "GET", "/", []string{"Cookie", "COOKIE", "Host", "[::1]:1234"}, 200},
	{"a form of the page", "POST", "/", []string{"Cookie", "COOKIE", "Sec-Fetch-Site", "same-origin", "Origin", "null"}, 200},
	{"no cookie", "GET", "/", nil, 401},
	{"no cookie for the style sheet", "GET", "/static/skep.css", nil, 401},
	{"no cookie for a form", "POST", "/", []string{"Sec-Fetch-Site", "same-origin"}, 401},
	{"a wrong cookie", "GET", "/", []string{"Cookie", "skep-7777=guess"}, 401},
	{"an empty cookie", "GET", "/", []string{"Cookie", "skep-7777="}, 401},
	{"an empty code", "GET", "/login?code=", nil, 401},
	{"a form of another site", "POST", "/", []string{"Cookie", "COOKIE", "Sec-Fetch-Site", "cross-site"}, 403},
	{"a form of another port", "POST", "/", []string{"Cookie", "COOKIE", "Sec-Fetch-Site", "same-site"}, 403},
	{"a form of another site in an old browser", "POST", "/", []string{"Cookie", "COOKIE", "Origin", "http://other.example"}, 403},
	{"a name that leads here", "GET", "/", []string{"Cookie", "COOKIE", "Host", "other.example:7777"}, 421},
	{"a name that begins with localhost", "GET", "/", []string{"Cookie", "COOKIE", "Host", "localhost.example"}, 421},
	{"a name that begins with an address", "GET", "/", []string{"Cookie", "COOKIE", "Host", "127.0.0.1.example"}, 421},
	{"another address", "GET", "/", []string{"Cookie", "COOKIE", "Host", "192.0.2.1:7777"}, 421},
}

// eachAnswer calls check with the answer to each of the requests.
func eachAnswer(check func(name string, want int, w *httptest.ResponseRecorder)) {
	for _, r := range requests {
		s := newSite()
		headers := strings.Split(strings.ReplaceAll(strings.Join(append([]string{"Accept", "*/*"}, r.headers...), "\n"), "COOKIE", s.login()), "\n")
		check(r.name, r.want, s.ask(r.method, r.target, headers...))
	}
}

func TestOnlyTheBrowserWithTheCookieReachesThePages(t *testing.T) {
	eachAnswer(func(name string, want int, w *httptest.ResponseRecorder) {
		if w.Code != want || (w.Body.String() == "page") != (want == http.StatusOK) {
			t.Errorf("%s: got status %d and %q, want %d", name, w.Code, w.Body, want)
		}
	})
}

func TestEveryAnswerHasTheSecurityHeaders(t *testing.T) {
	want := map[string]string{
		"Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'",
		"X-Content-Type-Options":  "nosniff", "Referrer-Policy": "no-referrer", "Cache-Control": "no-store", "Cross-Origin-Resource-Policy": "same-origin",
	}
	check := func(name string, _ int, w *httptest.ResponseRecorder) {
		for header, value := range want {
			if got := w.Header().Get(header); got != value {
				t.Errorf("%s: %s is %q, want %q", name, header, got, value)
			}
		}
	}
	eachAnswer(check)
	s := newSite()
	check("a link", 0, s.ask("GET", s.NewLink()))
}

func TestTheListenerClosesTheConnectionsOfOtherUsers(t *testing.T) {
	for uid, want := range map[int]string{os.Geteuid(): "welcome", os.Geteuid() + 1: ""} {
		l, err := Listen(t.Context(), RandomAddress(), uid)
		if err != nil {
			t.Fatal(err)
		}
		done := make(chan struct{})
		go func() {
			defer close(done)
			if c, err := l.Accept(); err == nil {
				io.WriteString(c, "welcome")
				c.Close()
			}
		}()
		c, err := net.Dial("tcp", l.AddrPort().String())
		if err != nil {
			t.Fatal(err)
		}
		if got, _ := io.ReadAll(c); string(got) != want {
			t.Errorf("user %d at a listener for user %d: got %q, want %q", os.Geteuid(), uid, got, want)
		}
		c.Close()
		l.Close()
		<-done
	}
}

func TestOnlyLoopbackAddressesAreUsed(t *testing.T) {
	for _, address := range []string{"0.0.0.0:0", "192.0.2.1:0", "[::]:0"} {
		if l, err := Listen(t.Context(), netip.MustParseAddrPort(address), 0); err == nil || !strings.Contains(err.Error(), "want an address of 127.0.0.0/8") {
			t.Errorf("Listen(%s) = %v, %v; want a refusal", address, l, err)
		}
	}
	for range 1000 {
		if a := RandomAddress().Addr(); !a.IsLoopback() || a.As4()[1] == 0 {
			t.Fatalf("got the address %s, want one of 127.0.0.0/8 that other programs do not use", a)
		}
	}
}

func FuzzRequest(f *testing.F) {
	f.Add("localhost:7777", "/login", "code=guess", "skep-7777=guess")
	f.Add("[::1]", "/", "code=&code=", `skep-7777=""; skep-7777`)
	f.Fuzz(func(t *testing.T, host, path, query, cookie string) {
		s := newSite()
		s.NewLink()
		r, w := httptest.NewRequest("GET", "/", nil), httptest.NewRecorder()
		r.Host, r.URL.Path, r.URL.RawQuery, r.Header["Cookie"] = host, path, query, []string{cookie}
		if s.ServeHTTP(w, r); w.Code != http.StatusUnauthorized && w.Code != http.StatusMisdirectedRequest {
			t.Errorf("a request without a secret has the status %d", w.Code)
		}
	})
}
