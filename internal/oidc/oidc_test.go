package oidc

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
)

func TestOnlyTheMetadataOfTheNamedProviderIsAccepted(t *testing.T) {
	t.Parallel()
	const secret = "text-of-the-answer"
	srv := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch name, _, _ := strings.Cut(r.URL.Path[1:], "/"); name {
		case "good":
			fmt.Fprintf(w, `{"issuer": "https://%s/good", "jwks_uri": "keys"}`, r.Host)
		case "slash":
			fmt.Fprintf(w, `{"issuer": "https://%s/slash/"}`, r.Host)
		case "moved":
			http.Redirect(w, r, "/good/.well-known/openid-configuration", http.StatusFound)
		case "huge":
			fmt.Fprint(w, strings.Repeat(" ", MaxAnswer+1))
		case "page":
			fmt.Fprint(w, secret)
		default:
			http.Error(w, secret, http.StatusServiceUnavailable)
		}
	}))
	defer srv.Close()
	trusting, err := NewClient([][]byte{srv.Certificate().Raw}, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{"/good", "/slash/"} {
		if _, err := Discover(t.Context(), trusting, srv.URL+path); err != nil {
			t.Errorf("%s: %v", path, err)
		}
	}
	for issuer, want := range map[string]string{
		srv.URL + "/slash": `has the URL "` + srv.URL + `/slash/"`, srv.URL + "/moved": "status 302", srv.URL + "/huge": "more than 256 KiB",
		srv.URL + "/page": "not the metadata", srv.URL + "/down": "status 503", strings.Replace(srv.URL, "https", "http", 1): "https://",
	} {
		if _, err := Discover(t.Context(), trusting, issuer); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), secret) {
			t.Errorf("%s: got %v, want %q", issuer, err, want)
		}
	}
	ofHost, _ := NewClient(nil, nil)
	if _, err := Discover(t.Context(), ofHost, srv.URL+"/good"); err == nil || !strings.Contains(err.Error(), "certificate") {
		t.Errorf("without the certificate: got %v, want a refusal", err)
	}
}

func TestAddressesAreEncryptedOrOnLoopback(t *testing.T) {
	t.Parallel()
	for text, ok := range map[string]bool{
		"https://id.example.com": true, "https://[::1]:8443/realms/a/": true, "http://id.example.com": false, "https://": false, "id.example.com": false,
		"https://a:b@id.example.com": false, "https://id.example.com/?x": false, "https://id.example.com#": false,
	} {
		if err := CheckIssuerURL(text); (err == nil) != ok {
			t.Errorf("issuer %q: got %v, want it accepted: %v", text, err, ok)
		}
	}
	for text, ok := range map[string]bool{
		DefaultRedirect: true, "http://localhost": true, "http://[::1]:8250/a": true, "http://0.0.0.0/a": false, "http://localhost.example.com/": false, "https://localhost/": false,
	} {
		if _, err := ParseRedirect(text); (err == nil) != ok {
			t.Errorf("redirect %q: got %v, want it accepted: %v", text, err, ok)
		}
	}
}

func FuzzAddresses(f *testing.F) {
	f.Add(DefaultRedirect)
	f.Add("https://id.example.com/a")
	f.Fuzz(func(t *testing.T, text string) {
		if u, err := ParseRedirect(text); err == nil && !strings.Contains("127.0.0.1 localhost ::1", u.Hostname()) {
			t.Errorf("%q is a redirect to %s", text, u.Hostname())
		}
		if CheckIssuerURL(text) != nil {
			return
		}
		if u, err := url.Parse(text); err != nil || u.Scheme != "https" || u.RawQuery != "" {
			t.Errorf("%q is accepted as an issuer: %v", text, err)
		}
	})
}
