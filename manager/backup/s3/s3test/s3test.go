// Package s3test has an S3 store in memory for tests. It checks the key id and the checksums of a request, but not the
// signature: the tests on lab hosts use rclone for that.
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
)

// Login has the credentials that a store accepts.
const Login = "AWS_ACCESS_KEY_ID=keyid\nAWS_SECRET_ACCESS_KEY=s3cret\n"

// pageSize is small, so that most lists have several pages.
const pageSize = 2

// A Store has one bucket.
type Store struct {
	// Location is the repository of the bucket.
	Location string

	mu    sync.Mutex // guards files
	files map[string][]byte
}

// Start starts a store that ends with the test.
func Start(t testing.TB) *Store {
	s := &Store{files: map[string][]byte{}}
	server := httptest.NewServer(http.HandlerFunc(s.serve))
	t.Cleanup(server.Close)
	s.Location = "s3:" + server.URL + "/bucket"
	return s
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
	s.files[key] = data
}

func (s *Store) serve(w http.ResponseWriter, r *http.Request) {
	refuse := func(status int, code string) {
		w.WriteHeader(status)
		_, _ = fmt.Fprintf(w, "<Error><Code>%s</Code></Error>", code)
	}
	body, _ := io.ReadAll(r.Body) // a short body has the wrong checksum
	sum := md5.Sum(body)          //nolint:gosec // see the import
	bucket, key, _ := strings.Cut(r.URL.Path[1:], "/")
	data, exists := s.Files()[key]
	w.Header().Set("ETag", `"tag"`)
	switch {
	case !strings.HasPrefix(r.Header.Get("Authorization"), "AWS4-HMAC-SHA256 Credential=keyid/"):
		refuse(http.StatusForbidden, "InvalidAccessKeyId")
	case r.Header.Get("X-Amz-Content-Sha256") != fmt.Sprintf("%x", sha256.Sum256(body)):
		refuse(http.StatusBadRequest, "XAmzContentSHA256Mismatch")
	case bucket != "bucket":
		refuse(http.StatusNotFound, "NoSuchBucket")
	case r.Method == http.MethodPut && r.Header.Get("Content-MD5") != base64.StdEncoding.EncodeToString(sum[:]):
		refuse(http.StatusBadRequest, "BadDigest")
	case r.Method == http.MethodPut:
		s.Put(key, body)
	case key == "":
		s.list(w, r.FormValue("prefix"), r.FormValue("continuation-token"))
	case !exists:
		refuse(http.StatusNotFound, "NoSuchKey")
	default:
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
