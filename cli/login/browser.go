package login

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"golang.org/x/oauth2"

	"github.com/skep-project/skep/cli/browser"
	"github.com/skep-project/skep/internal/oidc"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// callbackTimeout limits a request of the browser, and the wait for the last answer to it.
const callbackTimeout = 2 * time.Second

// browserFlow is the authorization code flow with PKCE of a native application (RFC 8252).
func (r *request) browserFlow(ctx context.Context, conf *oauth2.Config, issuer *modelv1.IssuerSpec, nonce string) (*oauth2.Token, error) {
	if !strings.HasPrefix(conf.Endpoint.AuthURL, "https://") {
		return nil, errors.New("the provider has no page for logins with https://")
	}
	l, redirect, err := listen(ctx, cmp.Or(issuer.GetRedirect(), oidc.DefaultRedirect))
	if err != nil {
		return nil, err
	}
	conf.RedirectURL = redirect
	state, verifier := rand.Text(), oauth2.GenerateVerifier()
	r.showLink(ctx, conf.AuthCodeURL(state, oauth2.S256ChallengeOption(verifier), oauth2.SetAuthURLParam("nonce", nonce)))
	answer, err := awaitCallback(ctx, l, state)
	switch {
	case err != nil:
		return nil, err
	case answer.Has("iss") && answer.Get("iss") != issuer.GetUrl(): // RFC 9207
		return nil, fmt.Errorf("the browser has come back from another provider, %.200q", answer.Get("iss"))
	case answer.Has("error"):
		return nil, providerError(answer)
	}
	return conf.Exchange(ctx, answer.Get("code"), oauth2.VerifierOption(verifier))
}

// listen listens at the address of a redirect, and returns it with its port.
func listen(ctx context.Context, redirect string) (net.Listener, string, error) {
	u, err := oidc.ParseRedirect(redirect)
	if err != nil {
		return nil, "", fmt.Errorf("redirect: %w", err)
	}
	host := strings.Replace(u.Hostname(), "localhost", "127.0.0.1", 1)
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", net.JoinHostPort(host, cmp.Or(u.Port(), "0")))
	if err != nil {
		return nil, "", fmt.Errorf("wait for the browser at %s, where another login may be waiting: %w", redirect, err)
	}
	_, port, _ := net.SplitHostPort(l.Addr().String()) // a TCP listener has one
	u.Host = net.JoinHostPort(u.Hostname(), port)
	return l, u.String(), nil
}

func (r *request) showLink(ctx context.Context, link string) {
	r.s.Info("continue in a browser on this machine: %s", link)
	switch {
	case r.noBrowser:
	case !browser.HasDisplay(r.s.Getenv):
		r.s.Info(`if it has none, interrupt this command and run "ctl login --device"`)
	default:
		if err := browser.Open(ctx, link); err != nil {
			r.s.Warn("open the link yourself, because no browser has started: " + err.Error())
		}
	}
}

// awaitCallback returns the parameters of the first request with the state, and closes l. Other requests do not end the wait,
// because any page and any user of the machine can send them.
func awaitCallback(ctx context.Context, l net.Listener, state string) (url.Values, error) {
	answers := make(chan url.Values, 1)
	srv := &http.Server{ReadHeaderTimeout: callbackTimeout, Handler: http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		w.Header().Set("Cache-Control", "no-store")
		if subtle.ConstantTimeCompare([]byte(req.URL.Query().Get("state")), []byte(state)) != 1 {
			http.Error(w, "This is not the answer to the login that ctl is waiting for. Open the link that it has printed.", http.StatusBadRequest)
			return
		}
		_, _ = io.WriteString(w, "You can close this tab. The terminal shows the result of the login.\n") // the terminal does so in any case
		select {
		case answers <- req.URL.Query():
		default:
		}
	})}
	var serving sync.WaitGroup
	defer serving.Wait()
	serving.Go(func() { _ = srv.Serve(l) }) // it ends with Close
	defer func() {
		last, stop := context.WithTimeout(ctx, callbackTimeout)
		defer stop()
		_ = srv.Shutdown(last) // a browser can keep an unused connection open
		_ = srv.Close()
	}()
	select {
	case answer := <-answers:
		return answer, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
