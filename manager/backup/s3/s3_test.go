package s3

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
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
	c := New(bucket, l)
	c.pause = 0
	return c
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
	store.Put("prod-other/a0", nil)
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
		{400, refusal("ExpiredToken", ""), "nothing renews AWS_SESSION_TOKEN"},
		{403, refusal("InvalidObjectState", ""), "the file is archived"},
		{413, "<html>nginx</html>", "raise the limit for the size of a request in the proxy"},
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
	if _, err := c.List(t.Context(), ""); !strings.Contains(fmt.Sprint(err), "the connection to the store broke") {
		t.Errorf("list: got %v, want a broken connection", err)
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

func TestAStoreAcceptsOnlyTheHeadersThatWereSigned(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name   string
		change func(http.Header)
		want   string
	}{
		{"what proxies do", func(h http.Header) { h.Del("Expect"); h.Set("Accept-Encoding", "gzip"); h.Set("User-Agent", "proxy") }, "<nil>"},
		{"an unsigned header", func(h http.Header) {
			h.Set("Authorization", strings.Replace(h.Get("Authorization"), "content-md5;", "", 1))
		}, "403 AccessDenied"},
		{"a changed header", func(h http.Header) { h.Set("Content-Type", "text/plain") }, "403 SignatureDoesNotMatch"},
	} {
		store := s3test.StartBehind(t, func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) { tt.change(r.Header); next(w, r) })
		err := newClient(t, store.Location, s3test.Login+"AWS_SESSION_TOKEN=t").Put(t.Context(), "a", make([]byte, largeBody+1))
		if !strings.Contains(fmt.Sprint(err), tt.want) {
			t.Errorf("%s: got %v, want %s", tt.name, err, tt.want)
		}
	}
}

func TestARequestIsRepeatedOnlyAfterATemporaryFailure(t *testing.T) {
	t.Parallel()
	const hangUp = 0
	for _, tt := range []struct {
		status             int
		code               string
		failures, requests int32
	}{
		{503, "SlowDown", 1, 2},
		{500, "InternalError", 2, 3},
		{502, "", 3, 3},
		{429, "", 1, 2},
		{409, "ConditionalRequestConflict", 1, 2},
		{400, "RequestTimeout", 1, 2},
		{hangUp, "", 1, 2},
		{403, "AccessDenied", 1, 1},
		{507, "", 1, 1},
	} {
		var requests atomic.Int32
		store := s3test.StartBehind(t, func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			switch {
			case requests.Add(1) > tt.failures:
				next(w, r)
			case tt.status == hangUp:
				panic(http.ErrAbortHandler)
			default:
				s3test.Refuse(w, tt.status, tt.code)
			}
		})
		store.Put("old", []byte("x"))
		c := newClient(t, store.Location, s3test.Login)
		for name, do := range map[string]func() error{
			"put":  func() error { return c.Put(t.Context(), "a", []byte("x")) },
			"get":  func() error { _, err := c.Get(t.Context(), "old", io.Discard); return err },
			"list": func() error { _, err := c.List(t.Context(), ""); return err },
		} {
			err := do()
			if got := requests.Swap(0); got != tt.requests || (err == nil) != (got > tt.failures) {
				t.Errorf("%s, %+v: got %v after %d requests", name, tt, err, got)
			}
		}
	}
}

func TestADownloadContinuesOnlyWithTheSameFile(t *testing.T) {
	t.Parallel()
	for etag, want := range map[string]string{"first": "half whole <nil>", "other": "half the file was replaced"} {
		var requests atomic.Int32
		c := newClient(t, serve(t, func(w http.ResponseWriter, _ *http.Request) {
			tag, body := etag, "half whole"
			if requests.Add(1) == 1 {
				tag, body = "first", "half"
			}
			w.Header().Set("ETag", tag)
			w.Header().Set("Content-Length", "10")
			_, _ = io.WriteString(w, body)
		}), s3test.Login)
		var got strings.Builder
		f, err := c.Get(t.Context(), "a", &got)
		if text := fmt.Sprintln(got.String(), err); !strings.HasPrefix(text, want) || f.Size != int64(got.Len()) {
			t.Errorf("got %q and the size %d, want %q", text, f.Size, want)
		}
	}
}

func TestAnUploadDoesNotOverwriteAFile(t *testing.T) {
	t.Parallel()
	store := s3test.Start(t)
	store.Put("a", []byte("old"))
	if err := newClient(t, store.Location, s3test.Login).Put(t.Context(), "a", []byte("new")); !errors.Is(err, ErrExists) || string(store.Files()["a"]) != "old" {
		t.Errorf("got %v and the file %q, want ErrExists and the old file", err, store.Files()["a"])
	}
}

func TestAStoreWithoutConditionalWritesGetsAPlainUpload(t *testing.T) {
	t.Parallel()
	for status, code := range map[int]string{501: "NotImplemented", 400: "InvalidArgument"} {
		store := s3test.StartBehind(t, func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			if r.Header.Get("If-None-Match") != "" {
				s3test.Refuse(w, status, code)
				return
			}
			next(w, r)
		})
		if err := newClient(t, store.Location, s3test.Login).Put(t.Context(), "a", []byte("x")); err != nil || string(store.Files()["a"]) != "x" {
			t.Errorf("status %d: got %v and the file %q", status, err, store.Files()["a"])
		}
	}
}

func TestAFileCountsAsListedOnlyIfTheListHasItOrIsForbidden(t *testing.T) {
	t.Parallel()
	const advice = "; if the host name contains the bucket, remove it there, and find earlier uploads in the folder bucket/"
	refuse := func(status int, code string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { s3test.Refuse(w, status, code) }
	}
	empty := func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "<ListBucketResult/>") }
	for _, tt := range []struct {
		host   string
		answer http.HandlerFunc
		times  int32
		want   string
	}{
		{"store.test", refuse(403, "AccessDenied"), maxAttempts, "<nil>"},
		{"store.test", empty, 1, "<nil>"},
		{"store.test", empty, maxAttempts, "the list of the bucket does not have the file"},
		{"store.test", refuse(501, "NotImplemented"), 1, "the store answers 501 NotImplemented"},
		{"bucket.store.test", empty, 0, "<nil>"},
		{"bucket.store.test", refuse(403, "AccessDenied"), maxAttempts, "<nil>"},
		{"bucket.s3.amazonaws.com", refuse(403, "AccessDenied"), maxAttempts, "the store answers 403 AccessDenied; check the credentials in the login, and their permissions" + advice},
		{"bucket.store.test", refuse(404, "NoSuchKey"), 1, "the store answers 404 NoSuchKey" + advice},
		{"bucket.store.test", func(http.ResponseWriter, *http.Request) {}, 1, errNotS3.Error() + advice},
	} {
		var requests atomic.Int32
		store := s3test.StartBehind(t, func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			if requests.Add(1) <= tt.times {
				next = tt.answer
			}
			next(w, r)
		})
		store.Put("a1", nil)
		c, address := newClient(t, "s3:http://"+tt.host+"/bucket", s3test.Login), newClient(t, store.Location, s3test.Login).bucket.Host
		c.http.Transport = &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, address)
		}}
		if err := c.CheckListed(t.Context(), "a", "a1"); fmt.Sprint(err) != tt.want {
			t.Errorf("%s: got %v, want %s", tt.host, err, tt.want)
		}
	}
}
