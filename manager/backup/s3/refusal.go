package s3

import (
	"cmp"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/skep-project/skep/internal/backupspec"
)

const (
	// maxRefusal limits how much of a refusal is read, in bytes.
	maxRefusal = 64 << 10
	// maxWord limits an error code or a region in bytes. A longer one is left out.
	maxWord = 40
)

// ErrExists means that the store has refused to overwrite a file.
var ErrExists = errors.New("the bucket already has a file with this name")

var errNotS3 = errors.New("the server does not answer as an S3 store does; check its host and port")

// A refusal is an answer with another status than 200. The message of the store is left out, because it can quote the credentials.
type refusal struct {
	status int
	Code   string `xml:"Code"`
	// Region is that of the bucket, if the store names it.
	Region string `xml:"Region"`
}

func readRefusal(resp *http.Response) *refusal {
	r := &refusal{status: resp.StatusCode}
	_ = xml.NewDecoder(io.LimitReader(resp.Body, maxRefusal)).Decode(r) // without a code, the status must do
	r.Code, r.Region = plainWord(r.Code), plainWord(cmp.Or(resp.Header.Get("X-Amz-Bucket-Region"), r.Region))
	return r
}

// plainWord returns "" for a text that is not one short word.
func plainWord(text string) string {
	if len(text) > maxWord || !backupspec.IsPlainName(text) {
		return ""
	}
	return text
}

// Error names the answer, and what to do about it.
func (r *refusal) Error() string {
	text := fmt.Sprintf("the store answers %d %s", r.status, cmp.Or(r.Code, http.StatusText(r.status)))
	if advice := r.advice(); advice != "" {
		text += "; " + advice
	}
	return text
}

// adviceByCode has the codes that say more than their status.
var adviceByCode = map[string]string{
	"RequestTimeTooSkewed":  "correct the clock of this host",
	"NoSuchBucket":          "check the name of the bucket, and that the bucket exists",
	"InvalidObjectState":    "the file is archived; restore it with the tools of the store first",
	"ExpiredToken":          "nothing renews AWS_SESSION_TOKEN, so put credentials that do not expire into the login",
	"InvalidToken":          "check AWS_SESSION_TOKEN in the login",
	"SignatureDoesNotMatch": "check the credentials in the login, and that no proxy changes the request",
}

func (r *refusal) advice() string {
	switch {
	case adviceByCode[r.Code] != "":
		return adviceByCode[r.Code]
	case r.Code == "AuthorizationHeaderMalformed":
		return "set AWS_DEFAULT_REGION in the login to " + cmp.Or(r.Region, "the region of the bucket")
	case r.status/100 == 3 && r.Region != "":
		return "use the host of the region " + r.Region
	case r.status/100 == 3:
		return "Skep does not follow a redirect, so use the host of the bucket's region"
	case r.status == http.StatusForbidden || r.status == http.StatusUnauthorized:
		return "check the credentials in the login, and their permissions"
	case r.status == http.StatusRequestEntityTooLarge:
		return "raise the limit for the size of a request in the proxy before the store"
	}
	return ""
}

// isTemporary reports whether the same request can succeed a moment later. 409 is the answer to a conditional write that meets
// another operation on its file.
func (r *refusal) isTemporary() bool {
	switch r.status {
	case http.StatusRequestTimeout, http.StatusConflict, http.StatusTooManyRequests:
		return true
	case http.StatusNotImplemented, http.StatusInsufficientStorage:
		return false
	}
	return r.status/100 == 5 || r.Code == "RequestTimeout"
}

// mayRejectCondition reports whether the cause can be that the store has no conditional writes. Such stores do not agree on a code.
func (r *refusal) mayRejectCondition() bool {
	isUnexplained := r.advice() == "" && !r.isTemporary()
	return r.status == http.StatusNotImplemented || r.status == http.StatusBadRequest && isUnexplained
}

// hasStatus reports whether err is a refusal with the status.
func hasStatus(err error, status int) bool {
	r, refused := errors.AsType[*refusal](err)
	return refused && r.status == status
}
