package s3

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/manager/backup/s3/s3test"
)

func newClient(t *testing.T, location, login string) *Client {
	t.Helper()
	bucket, err := backupspec.ParseBucket(location)
	l, loginErr := backupspec.ParseS3Login([]byte(login))
	if err := errors.Join(err, loginErr); err != nil {
		t.Fatal(err)
	}
	return New(bucket, l)
}

func serve(t *testing.T, handler http.HandlerFunc) (location string) {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return "s3:" + server.URL + "/bucket"
}

func TestAFolderListsAndReturnsWhatWasPut(t *testing.T) {
	t.Parallel()
	store := s3test.Start(t)
	store.Put("a-outside", nil)
	c, names := newClient(t, store.Location+"/prod", s3test.Login), []string{"a1", "a2", "a3", "a4", "a5"}
	data := bytes.Repeat([]byte("x"), largeBody+1)
	for _, name := range append([]string{"b"}, names...) {
		if err := c.Put(t.Context(), name, data); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := c.List(t.Context(), "a"); err != nil || !slices.Equal(got, names) {
		t.Errorf("got the list %q, %v; want %q", got, err, names)
	}
	var got bytes.Buffer
	if _, err := c.Get(t.Context(), "a3", &got); err != nil || !bytes.Equal(got.Bytes(), data) || store.Files()["prod/a3"] == nil {
		t.Errorf("got %d bytes, %v; want %d from the folder", got.Len(), err, len(data))
	}
}

func TestOnlyTheAnswerOfAStoreCountsAsSuccess(t *testing.T) {
	t.Parallel()
	var followed atomic.Bool
	elsewhere := strings.TrimPrefix(serve(t, func(http.ResponseWriter, *http.Request) { followed.Store(true) }), "s3:")
	refusal := func(code, more string) string {
		return "<Error><Code>" + code + "</Code><Message>keyid s3cret</Message>" + more + "</Error>"
	}
	for _, tt := range []struct {
		status     int
		body, want string
	}{
		{200, "<html>console</html>", "does not answer as an S3 store does"},
		{204, "", "answers 204 No Content"},
		{301, refusal("PermanentRedirect", "<Region>eu-west-1</Region>"), "301 PermanentRedirect; use the host of the region eu-west-1"},
		{307, "", "does not follow a redirect"},
		{400, refusal("AuthorizationHeaderMalformed", "<Region>garage</Region>"), "set AWS_DEFAULT_REGION in the login to garage"},
		{403, refusal("SignatureDoesNotMatch", ""), "403 SignatureDoesNotMatch; check the credentials"},
		{403, refusal("RequestTimeTooSkewed", ""), "correct the clock"},
		{404, refusal("NoSuchBucket", ""), "check the name of the bucket"},
		{507, refusal("key s3cret", ""), "507 Insufficient Storage"},
	} {
		c := newClient(t, serve(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Location", elsewhere)
			w.WriteHeader(tt.status)
			_, _ = io.WriteString(w, tt.body)
		}), s3test.Login+"AWS_DEFAULT_REGION=mine")
		_, getErr := c.Get(t.Context(), "a", io.Discard)
		_, listErr := c.List(t.Context(), "")
		for _, err := range []error{c.Put(t.Context(), "a", []byte("x")), getErr, listErr} {
			if text := fmt.Sprint(err); !strings.Contains(text, tt.want) || strings.Contains(text, "s3cret") || strings.Contains(text, "keyid") {
				t.Errorf("status %d: got %v, want %q without credentials", tt.status, err, tt.want)
			}
		}
	}
	if followed.Load() {
		t.Error("a request has followed a redirect")
	}
}

func TestAStoreWithAnUnknownCertificateGetsNoRequest(t *testing.T) {
	t.Parallel()
	server := httptest.NewTLSServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the store got a request") }))
	defer server.Close()
	err := newClient(t, "s3:"+server.Listener.Addr().String()+"/bucket", s3test.Login).Put(t.Context(), "a", nil)
	if !strings.Contains(fmt.Sprint(err), "certificate") {
		t.Errorf("got %v, want an error about the certificate", err)
	}
}

func TestADownloadThatBreaksOffFails(t *testing.T) {
	t.Parallel()
	c := newClient(t, serve(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("ETag", `"a"`)
		w.Header().Set("Content-Length", "100")
		_, _ = io.WriteString(w, "half")
	}), s3test.Login)
	if _, err := c.Get(t.Context(), "a", io.Discard); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("got %v, want an unexpected end", err)
	}
}

func TestARequestHasOnlyTheCredentialsOfTheLoginAndTheRegionOfTheStore(t *testing.T) {
	for _, name := range []string{"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_REGION", "AWS_DEFAULT_REGION"} {
		t.Setenv(name, "ambient")
	}
	requests := make(chan string, 10)
	location := serve(t, func(w http.ResponseWriter, r *http.Request) {
		scope := strings.Split(strings.TrimPrefix(r.Header.Get("Authorization"), "AWS4-HMAC-SHA256 Credential="), "/")
		requests <- scope[0] + " " + scope[2] + " " + r.Header.Get("X-Amz-Security-Token") + ";"
		w.Header().Set("ETag", `"a"`)
		if scope[2] != "fsn1" {
			w.Header().Set("X-Amz-Bucket-Region", "fsn1")
			w.WriteHeader(http.StatusBadRequest)
		}
	})
	for more, want := range map[string]string{"": "keyid us-east-1 ;keyid fsn1 ;", "AWS_DEFAULT_REGION=fsn1\nAWS_SESSION_TOKEN=t": "keyid fsn1 t;"} {
		err, got := newClient(t, location, s3test.Login+more).Put(t.Context(), "a", []byte("x")), ""
		for len(requests) > 0 {
			got += <-requests
		}
		if err != nil || got != want {
			t.Errorf("%q: got the requests %q, %v; want %q", more, got, err, want)
		}
	}
}
