package login

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"time"

	"golang.org/x/oauth2"
)

// deviceFlow shows a code, and waits until the user has entered it on any machine (RFC 8628).
func (r *request) deviceFlow(ctx context.Context, web *http.Client, conf *oauth2.Config) (*oauth2.Token, error) {
	if conf.Endpoint.DeviceAuthURL == "" {
		return nil, errors.New("the provider has no device flow")
	}
	// Without a style, the library polls with both each time, and the provider slows it down.
	conf.Endpoint.AuthStyle = oauth2.AuthStyleInParams
	d := &deviceClient{web: web, conf: conf}
	code, err := d.requestCode(ctx)
	for d.addPKCE(err) || d.moveSecret(err) {
		code, err = d.requestCode(ctx)
	}
	if err != nil {
		return nil, err
	}
	r.s.Info("open %.500s in a browser, and enter the code %.50s", code.VerificationURI, code.UserCode)
	answer, err := conf.DeviceAccessToken(ctx, code, d.verifier...)
	if d.moveSecret(err) { // some providers check the secret only now
		answer, err = conf.DeviceAccessToken(ctx, code, d.verifier...)
	}
	if err != nil && !code.Expiry.IsZero() && !time.Now().Before(code.Expiry) {
		return nil, errors.New("the code has expired")
	}
	return answer, err
}

// A deviceClient adapts its requests to the refusals of a provider, because no metadata has the settings of one client.
type deviceClient struct {
	web  *http.Client
	conf *oauth2.Config
	// challenge and verifier are empty without PKCE.
	challenge, verifier []oauth2.AuthCodeOption
}

func (d *deviceClient) requestCode(ctx context.Context) (*oauth2.DeviceAuthResponse, error) {
	web, options := *d.web, d.challenge
	if d.conf.Endpoint.AuthStyle == oauth2.AuthStyleInHeader {
		web.Transport = secretInHeader{web.Transport, d.conf}
	} else if d.conf.ClientSecret != "" {
		options = append(options, oauth2.SetAuthURLParam("client_secret", d.conf.ClientSecret))
	}
	return d.conf.DeviceAuth(context.WithValue(ctx, oauth2.HTTPClient, &web), options...)
}

// addPKCE turns PKCE on and returns true if that can cure err. Keycloak can demand PKCE, which the standard of this flow lacks.
func (d *deviceClient) addPKCE(err error) bool {
	if refusalCode(err) != "invalid_request" || d.verifier != nil {
		return false
	}
	verifier := oauth2.GenerateVerifier()
	d.challenge, d.verifier = []oauth2.AuthCodeOption{oauth2.S256ChallengeOption(verifier)}, []oauth2.AuthCodeOption{oauth2.VerifierOption(verifier)}
	return true
}

// moveSecret moves the client's secret from the form to the header and returns true if that can cure err.
func (d *deviceClient) moveSecret(err error) bool {
	refusal, ok := errors.AsType[*oauth2.RetrieveError](err)
	if !ok || d.conf.ClientSecret == "" || d.conf.Endpoint.AuthStyle == oauth2.AuthStyleInHeader {
		return false
	}
	switch refusal.ErrorCode {
	case "invalid_client", "unauthorized_client", "invalid_request", "":
		d.conf.Endpoint.AuthStyle = oauth2.AuthStyleInHeader
		return true
	}
	return false
}

// secretInHeader authenticates a client as in RFC 6749, section 2.3.1. The library does that only in requests for tokens.
type secretInHeader struct {
	http.RoundTripper
	conf *oauth2.Config
}

func (s secretInHeader) RoundTrip(req *http.Request) (*http.Response, error) {
	req = req.Clone(req.Context())
	req.SetBasicAuth(url.QueryEscape(s.conf.ClientID), url.QueryEscape(s.conf.ClientSecret))
	return s.RoundTripper.RoundTrip(req)
}
