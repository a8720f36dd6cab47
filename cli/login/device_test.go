package login

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/oauth2"

	"github.com/skep-project/skep/cli/iostreams"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func hintOf(err error) string {
	if e, ok := errors.AsType[*iostreams.Error](err); ok {
		return e.Hint
	}
	return ""
}

// deviceLogin runs the device flow against a provider. refuse returns its error code for a request to /device or /token, or "".
func deviceLogin(t *testing.T, refuse func(*http.Request) string) error {
	var mu sync.Mutex // guards the variables of refuse
	provider := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		w.Header().Set("Content-Type", "application/json")
		if r.Method == http.MethodGet {
			fmt.Fprintf(w, `{"issuer":"%[1]s","token_endpoint":"%[1]s/token","device_authorization_endpoint":"%[1]s/device"}`, "https://"+r.Host)
		} else if code := refuse(r); code != "" {
			w.WriteHeader(http.StatusBadRequest)
			fmt.Fprintf(w, `{"error":%q}`, code)
		} else {
			fmt.Fprint(w, `{"device_code":"d","interval":1,"access_token":"a","id_token":"e30.eyJzdWIiOiJhIn0.c2ln"}`)
		}
	}))
	defer provider.Close()
	r := &request{s: &iostreams.Streams{Err: io.Discard}, device: true, timeout: time.Minute}
	_, err := r.personToken(t.Context(), &modelv1.IssuerSpec{
		Name: "corp", Url: provider.URL, ClientId: "skep", ClientSecret: "honey", Device: true, Trust: [][]byte{provider.Certificate().Raw},
	}, "")
	return err
}

func TestTheDeviceFlowAdaptsToTheProvider(t *testing.T) {
	t.Parallel()
	unless := func(ok bool, code string) string { return map[bool]string{false: code}[ok] }
	inHeader := func(r *http.Request) bool {
		_, secret, _ := r.BasicAuth()
		return secret == "honey" && r.FormValue("client_secret") == ""
	}
	var challenge string
	var styles []bool
	var running sync.WaitGroup
	for name, refuse := range map[string]func(*http.Request) string{
		"secret in the header":            func(r *http.Request) string { return unless(inHeader(r), "unauthorized_client") },
		"secret in the header for tokens": func(r *http.Request) string { return unless(inHeader(r) || r.URL.Path == "/device", "invalid_client") },
		"secret in the form, no PKCE": func(r *http.Request) string {
			return unless(r.FormValue("client_secret") == "honey" && r.FormValue("code_verifier") == "", "invalid_grant")
		},
		"one request for each poll": func(r *http.Request) string {
			if styles = append(styles, inHeader(r)); len(styles) == 3 {
				return unless(styles[1] == styles[2], "access_denied")
			}
			return unless(len(styles) == 1, "authorization_pending")
		},
		"PKCE": func(r *http.Request) string {
			if r.URL.Path == "/token" {
				return unless(oauth2.S256ChallengeFromVerifier(r.FormValue("code_verifier")) == challenge, "invalid_grant")
			}
			challenge = r.FormValue("code_challenge")
			return unless(challenge != "", "invalid_request")
		},
	} {
		running.Go(func() {
			if err := deviceLogin(t, refuse); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
	running.Wait()
}

func TestALastingRefusalEndsTheDeviceFlow(t *testing.T) {
	t.Parallel()
	for code, hint := range map[string]string{"invalid_request": "", "invalid_client": "", "invalid_scope": "ctl issuer update --scope"} {
		err := deviceLogin(t, func(*http.Request) string { return code })
		if !strings.Contains(fmt.Sprint(err), code) || !strings.Contains(hintOf(err), hint) {
			t.Errorf("got %v with the hint %q, want %s and %q", err, hintOf(err), code, hint)
		}
	}
}
