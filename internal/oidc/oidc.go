// Package oidc talks to OpenID providers, for the leader and for "ctl login": call NewClient, then Discover.
//
// It owns the rules for their addresses and the limits of their answers. Package manager/login verifies tokens, and package
// cli/login obtains them.
//
// Invariants: a client of NewClient uses only HTTPS and follows no redirect. No error quotes the body of an answer.
package oidc

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
)

const (
	// MaxAnswer limits the body of an answer in bytes. A longer one is an error.
	MaxAnswer = 256 << 10
	// maxHeaders limits the headers of an answer in the same way.
	maxHeaders = 64 << 10
	// maxURL limits an address in bytes. A longer one is refused.
	maxURL = 500
	// DefaultRedirect has no port, so ctl chooses a free one (RFC 8252, section 7.3).
	DefaultRedirect = "http://127.0.0.1/callback"
)

// A Dial function opens a TCP connection.
type Dial = func(ctx context.Context, address string) (net.Conn, error)

// NewClient returns a client that trusts the given DER certificates, or without any those of the host. It uses the proxy of
// HTTPS_PROXY, and keeps no connection open. dial may be nil.
func NewClient(trust [][]byte, dial Dial) (*http.Client, error) {
	t := &http.Transport{
		Proxy: http.ProxyFromEnvironment, TLSClientConfig: &tls.Config{MinVersion: tls.VersionTLS12},
		DisableKeepAlives: true, MaxResponseHeaderBytes: maxHeaders,
	}
	if dial != nil {
		t.DialContext = func(ctx context.Context, _, address string) (net.Conn, error) { return dial(ctx, address) }
	}
	if len(trust) > 0 {
		t.TLSClientConfig.RootCAs = x509.NewCertPool()
	}
	for _, der := range trust {
		cert, err := x509.ParseCertificate(der)
		if err != nil {
			return nil, fmt.Errorf("certificate to trust: %w", err)
		}
		t.TLSClientConfig.RootCAs.AddCert(cert)
	}
	return &http.Client{Transport: onlyHTTPS{t}, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}, nil
}

type onlyHTTPS struct{ http.RoundTripper }

// RoundTrip refuses a request that would not be encrypted.
func (t onlyHTTPS) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Scheme != "https" {
		return nil, errors.New("the address does not begin with https://")
	}
	return t.RoundTripper.RoundTrip(r)
}

// CheckIssuerURL returns an error unless text can be the claim "iss" (OpenID Connect Core, section 2).
func CheckIssuerURL(text string) error {
	u, err := url.Parse(text)
	if err != nil || len(text) > maxURL || !strings.HasPrefix(text, "https://") || u.Hostname() == "" || u.User != nil || strings.ContainsAny(text, "?# ") {
		return fmt.Errorf("want https://HOST[:PORT][/PATH], of at most %d bytes", maxURL)
	}
	return nil
}

// ParseRedirect parses the address at which ctl waits for the browser. It must be on loopback.
func ParseRedirect(text string) (*url.URL, error) {
	u, err := url.Parse(text)
	if err != nil || len(text) > maxURL || u.Scheme != "http" || u.User != nil || strings.ContainsAny(text, "?# ") ||
		!slices.Contains([]string{"127.0.0.1", "localhost", "::1"}, u.Hostname()) {
		return nil, errors.New("want http://127.0.0.1[:PORT]/PATH, or the same with localhost or [::1]")
	}
	return u, nil
}

// A Provider is the part of a provider's metadata that Skep uses (OpenID Connect Discovery, section 3).
type Provider struct {
	Issuer           string   `json:"issuer"`
	KeysURL          string   `json:"jwks_uri"`
	AuthorizationURL string   `json:"authorization_endpoint"`
	TokenURL         string   `json:"token_endpoint"`
	DeviceURL        string   `json:"device_authorization_endpoint"`
	Scopes           []string `json:"scopes_supported"`
}

// Discover returns the metadata of the provider whose tokens name issuer.
func Discover(ctx context.Context, c *http.Client, issuer string) (*Provider, error) {
	address := strings.TrimSuffix(issuer, "/") + "/.well-known/openid-configuration"
	body, err := Get(ctx, c, address, nil)
	if err != nil {
		return nil, err
	}
	var p Provider
	if json.Unmarshal(body, &p) != nil || p.Issuer == "" {
		return nil, fmt.Errorf("get %s: the answer is not the metadata of an OpenID provider", address)
	}
	if p.Issuer != issuer {
		return nil, fmt.Errorf("the provider has the URL %.200q, not %q", p.Issuer, issuer)
	}
	return &p, nil
}

// Get returns the body of a successful answer. header may be nil. Errors leave out the query of the address.
func Get(ctx context.Context, c *http.Client, address string, header http.Header) ([]byte, error) {
	body, err := get(ctx, c, address, header)
	if err == nil {
		return body, nil
	}
	if u, ok := errors.AsType[*url.Error](err); ok {
		err = u.Err
	}
	if errors.Is(err, context.DeadlineExceeded) {
		err = errors.New("no answer in time")
	}
	shown, _, _ := strings.Cut(address, "?")
	return nil, fmt.Errorf("get %.200s: %w", shown, err)
}

func get(ctx context.Context, c *http.Client, address string, header http.Header) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, err
	}
	if header != nil {
		req.Header = header
	}
	resp, err := c.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("HTTP status %d", resp.StatusCode)
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, MaxAnswer+1))
	if err == nil && len(body) > MaxAnswer {
		err = fmt.Errorf("the answer has more than %d KiB", MaxAnswer>>10)
	}
	return body, err
}
