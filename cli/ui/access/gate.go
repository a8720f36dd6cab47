// Package access decides who may use the web page of "ctl ui": the user who started the command, in the browser that
// opened its link. On Linux, Listen refuses the connections of other users, and a Gate the requests of other browsers and sites.
//
// It does not know the pages. What the user may do in the swarm is decided by the managers.
//
// Invariants:
//
//   - Every response has the security headers.
//   - No request reaches the pages without the cookie, and only the code of a link gives the cookie.
package access

import (
	"crypto/rand"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"sync"
	"time"

	"github.com/skep-project/skep/internal/sealed"
)

// LinkLife is the time for which a link works. The command line of the browser shows it to other users.
const LinkLife = time.Minute

// loginPath is the path of a link.
const loginPath = "/login"

// headers are those of every response.
var headers = map[string]string{
	"Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
		"form-action 'self'; frame-ancestors 'none'; base-uri 'none'",
	"X-Content-Type-Options":       "nosniff",
	"Referrer-Policy":              "no-referrer",
	"Cache-Control":                "no-store",
	"Cross-Origin-Resource-Policy": "same-origin",
}

// A Gate is a handler that passes on only the requests of a browser that has opened a link.
type Gate struct {
	pages    http.Handler
	announce func(link string)
	// cookie is the name of the cookie. It contains the port, because browsers share cookies among the ports of a host.
	cookie  string
	session sealed.Secret

	mu      sync.Mutex    // guards the fields below
	code    sealed.Secret // zero when it is used
	expires time.Time
}

// NewGate returns a gate in front of pages, for a listener with the given port. If a browser without the cookie comes
// and no link works, the gate makes a new link and calls announce with its path and query.
func NewGate(pages http.Handler, port uint16, announce func(link string)) *Gate {
	return &Gate{
		pages: http.NewCrossOriginProtection().Handler(pages), announce: announce,
		cookie: "skep-" + strconv.Itoa(int(port)), session: newSecret(),
	}
}

// newSecret returns a text with at least 128 random bits.
func newSecret() sealed.Secret { return sealed.NewSecret([]byte(rand.Text())) }

// NewLink returns the path and query of a link that works once, for LinkLife. Earlier links stop working.
func (g *Gate) NewLink() string {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.code, g.expires = newSecret(), time.Now().Add(LinkLife)
	return loginPath + "?code=" + string(g.code.Reveal())
}

// ServeHTTP implements [http.Handler].
func (g *Gate) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	for name, value := range headers {
		w.Header().Set(name, value)
	}
	switch login := r.URL.Path == loginPath && r.Method == http.MethodGet; {
	case !isLocal(r.Host):
		http.Error(w, "This page has no such name. Open the link that ctl ui has printed.", http.StatusMisdirectedRequest)
	case login && (g.redeem(r.URL.Query().Get("code")) || g.hasCookie(r)):
		http.SetCookie(w, &http.Cookie{Name: g.cookie, Value: string(g.session.Reveal()), Path: "/", HttpOnly: true, SameSite: http.SameSiteStrictMode})
		http.Redirect(w, r, "/", http.StatusSeeOther)
	case g.hasCookie(r):
		g.pages.ServeHTTP(w, r)
	default:
		g.refuse(w, r)
	}
}

// isLocal reports whether the header Host names this machine. Any other name is that of a site whose DNS record leads
// here. The port does not count, because ssh can forward another one.
func isLocal(header string) bool {
	host, _, err := net.SplitHostPort(header)
	if err != nil {
		host = header
	}
	address, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && address.IsLoopback()
}

func (g *Gate) hasCookie(r *http.Request) bool {
	for _, c := range r.CookiesNamed(g.cookie) {
		if g.session.Equal(sealed.NewSecret([]byte(c.Value))) {
			return true
		}
	}
	return false
}

// redeem reports whether a code is that of the current link, and then ends the link.
func (g *Gate) redeem(code string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.linkWorks() || !g.code.Equal(sealed.NewSecret([]byte(code))) {
		return false
	}
	g.code = sealed.Secret{}
	return true
}

// linkWorks reports whether the current link is unused and young. The caller holds the mutex.
func (g *Gate) linkWorks() bool { return !g.code.IsZero() && time.Now().Before(g.expires) }

// refuse answers a request without the cookie. Only a user who opens the address gets a new link, and no other site.
func (g *Gate) refuse(w http.ResponseWriter, r *http.Request) {
	g.mu.Lock()
	works := g.linkWorks()
	g.mu.Unlock()
	if site := r.Header.Get("Sec-Fetch-Site"); !works && (site == "" || site == "none") {
		g.announce(g.NewLink())
	}
	http.Error(w, "A link works once, for one minute. Open the last one that ctl ui has printed in its terminal.", http.StatusUnauthorized)
}
