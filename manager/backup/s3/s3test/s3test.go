// Package s3test has an S3 store in memory for tests. It checks the signature and the checksums of a request, and refuses the
// unsigned headers that Amazon S3 or Ceph refuse.
package s3test

import (
	"crypto/md5" //nolint:gosec // S3 defines this checksum
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// Login has the credentials that a store accepts.
const Login = "AWS_ACCESS_KEY_ID=keyid\nAWS_SECRET_ACCESS_KEY=s3cret\n"

// pageSize is small, so that most lists have several pages.
const pageSize = 2

// A Store has one bucket.
type Store struct {
	// Location is the repository of the bucket.
	Location string

	mu      sync.Mutex // guards files and written
	files   map[string][]byte
	written map[string]time.Time
}

// A Proxy stands before a store. It answers a request itself, or passes it to next.
type Proxy func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc)

// Start starts a store that ends with the test.
func Start(t testing.TB) *Store {
	return StartBehind(t, func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) { next(w, r) })
}

// StartBehind is Start for a store whose requests pass a proxy.
func StartBehind(t testing.TB, proxy Proxy) *Store {
	s := &Store{files: map[string][]byte{}, written: map[string]time.Time{}}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { proxy(w, r, s.serve) }))
	t.Cleanup(server.Close)
	s.Location = "s3:" + server.URL + "/bucket"
	return s
}

// Refuse answers with an error of S3.
func Refuse(w http.ResponseWriter, status int, code string) {
	w.WriteHeader(status)
	_, _ = fmt.Fprintf(w, "<Error><Code>%s</Code></Error>", code)
}

// Files returns the content of the bucket by key.
func (s *Store) Files() map[string][]byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.files)
}

// Put stores a file.
func (s *Store) Put(key string, data []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.files[key], s.written[key] = data, time.Now()
}

func (s *Store) serve(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body) // a short body has the wrong checksum
	sum := md5.Sum(body)          //nolint:gosec // see the import
	bucket, key, _ := strings.Cut(r.URL.Path[1:], "/")
	s.mu.Lock()
	data, exists := s.files[key]
	written := s.written[key]
	s.mu.Unlock()
	w.Header().Set("ETag", fmt.Sprintf(`"%x"`, sha256.Sum256(data)))
	switch denial := checkSignature(r); {
	case denial != "":
		Refuse(w, http.StatusForbidden, denial)
	case r.Header.Get("X-Amz-Content-Sha256") != fmt.Sprintf("%x", sha256.Sum256(body)):
		Refuse(w, http.StatusBadRequest, "XAmzContentSHA256Mismatch")
	case bucket != "bucket":
		Refuse(w, http.StatusNotFound, "NoSuchBucket")
	case r.Method == http.MethodPut && r.Header.Get("Content-MD5") != base64.StdEncoding.EncodeToString(sum[:]):
		Refuse(w, http.StatusBadRequest, "BadDigest")
	case r.Method == http.MethodPut && exists && r.Header.Get("If-None-Match") == "*":
		Refuse(w, http.StatusPreconditionFailed, "PreconditionFailed")
	case r.Method == http.MethodPut:
		s.Put(key, body)
	case key == "":
		s.list(w, r.FormValue("prefix"), r.FormValue("continuation-token"))
	case !exists:
		Refuse(w, http.StatusNotFound, "NoSuchKey")
	default:
		w.Header().Set("Last-Modified", written.UTC().Format(http.TimeFormat))
		_, _ = w.Write(data)
	}
}

func (s *Store) list(w io.Writer, prefix, after string) {
	keys := slices.DeleteFunc(slices.Sorted(maps.Keys(s.Files())), func(key string) bool { return !strings.HasPrefix(key, prefix) || key <= after })
	text := ""
	if len(keys) > pageSize {
		keys = keys[:pageSize]
		text = "<IsTruncated>true</IsTruncated><NextContinuationToken>" + keys[pageSize-1] + "</NextContinuationToken>"
	}
	for _, key := range keys {
		text += "<Contents><Key>" + key + "</Key></Contents>"
	}
	_, _ = io.WriteString(w, "<ListBucketResult>"+text+"</ListBucketResult>") //nolint:gosec // the keys are those of the test
}
