package s3test

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/http"
	"slices"
	"strings"
)

// transportHeaders are those that a request may leave unsigned, because the HTTP client or a proxy sets them.
var transportHeaders = []string{"accept-encoding", "authorization", "connection", "content-length", "expect", "user-agent"}

// checkSignature returns the error code for a request without a valid signature of version 4 by [Login], or "".
func checkSignature(r *http.Request) (code string) {
	rest, known := strings.CutPrefix(r.Header.Get("Authorization"), "AWS4-HMAC-SHA256 Credential=keyid/")
	if !known {
		return "InvalidAccessKeyId"
	}
	scope, rest, _ := strings.Cut(rest, ", SignedHeaders=")
	list, signature, _ := strings.Cut(rest, ", Signature=")
	signed := strings.Split(list, ";")
	header := r.Header.Clone()
	header.Set("Host", r.Host)
	for name := range header {
		if name = strings.ToLower(name); !slices.Contains(signed, name) && !slices.Contains(transportHeaders, name) {
			return "AccessDenied"
		}
	}
	lines := []string{r.Method, r.URL.EscapedPath(), strings.ReplaceAll(r.URL.Query().Encode(), "+", "%20")}
	for _, name := range signed {
		lines = append(lines, name+":"+header.Get(name))
	}
	canonical := strings.Join(append(lines, "", list, header.Get("X-Amz-Content-Sha256")), "\n")
	text := fmt.Sprintf("AWS4-HMAC-SHA256\n%s\n%s\n%x", header.Get("X-Amz-Date"), scope, sha256.Sum256([]byte(canonical)))
	sum := []byte("AWS4s3cret")
	for _, part := range append(strings.Split(scope, "/"), text) {
		mac := hmac.New(sha256.New, sum)
		mac.Write([]byte(part))
		sum = mac.Sum(nil)
	}
	if hex.EncodeToString(sum) != signature {
		return "SignatureDoesNotMatch"
	}
	return ""
}
