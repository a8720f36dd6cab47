package backupspec

import (
	"errors"
	"fmt"
	"net/url"
	"strings"
	"unicode"

	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/textfile"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// SwarmLogin is the secret in which "ctl swarm update --backup-login-file" stores the credentials. No team can own this name.
const SwarmLogin = "swarm.backup.login"

// A Bucket is the place in an S3 store for the backups of a swarm.
type Bucket struct {
	// Scheme is "https" or "http". Host can have a port.
	Scheme, Host string
	Name         string
	// Folder is empty, or ends with "/".
	Folder string
}

// ParseBucket parses the S3 form of a repository: s3:HOST/BUCKET, with an optional scheme and folder. Its errors do not quote the
// location, which can contain a password.
func ParseBucket(location string) (Bucket, error) {
	if strings.Contains(location, "@") {
		return Bucket{}, errors.New("each viewer can read the location, so put the credentials into the login")
	}
	b, ok := splitBucket(location)
	if !ok || len(location) > maxRepository {
		return Bucket{}, fmt.Errorf("want s3:HOST/BUCKET or s3:https://HOST/BUCKET/FOLDER, in at most %d bytes", maxRepository)
	}
	for name := range strings.SplitSeq(strings.TrimSuffix(b.Name+"/"+b.Folder, "/"), "/") {
		if !IsPlainName(name) {
			return Bucket{}, errors.New("want only letters, digits, _, - and . in the names of the bucket and its folders")
		}
	}
	return b, nil
}

// splitBucket does not check the names of the bucket and the folder.
func splitBucket(location string) (b Bucket, ok bool) {
	rest, isS3 := strings.CutPrefix(location, "s3:")
	if !strings.HasPrefix(rest, "http://") && !strings.HasPrefix(rest, "https://") {
		rest = "https://" + rest
	}
	u, err := url.Parse(rest)
	if !isS3 || err != nil || u.Hostname() == "" || strings.ContainsAny(rest, "?#") {
		return b, false
	}
	b = Bucket{Scheme: u.Scheme, Host: strings.ToLower(u.Host)}
	if u.Scheme+u.Port() == "https443" || u.Scheme+u.Port() == "http80" {
		b.Host = strings.TrimSuffix(b.Host, ":"+u.Port())
	}
	b.Name, b.Folder, _ = strings.Cut(strings.TrimPrefix(strings.TrimRight(u.EscapedPath(), "/"), "/")+"/", "/")
	return b, b.Name != ""
}

// IsPlainName reports whether a name needs no escaping in the path of a URL, and does not refer to another folder.
func IsPlainName(name string) bool {
	isOther := func(r rune) bool {
		return r > unicode.MaxASCII || !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("_-.", r)
	}
	return strings.Trim(name, ".") != "" && !strings.ContainsFunc(name, isOther)
}

// SameBucket reports whether two repositories are in one S3 bucket. It cannot tell that two host names lead to one store.
func SameBucket(location, other string) bool {
	a, isBucket := splitBucket(location)
	b, _ := splitBucket(other)
	return isBucket && a.Host == b.Host && a.Name == b.Name
}

// IsSwarmLogin reports whether f is a version of the secret with which the managers of c upload the backups of the swarm.
func IsSwarmLogin(c *modelv1.Cluster, f *modelv1.File) bool {
	return f.GetKind() == modelv1.FileKind_FILE_KIND_SECRET && f.GetSpec().GetName() == c.GetSpec().GetBackup().GetLogin()
}

// An S3Login has the credentials of a bucket.
type S3Login struct {
	KeyID, Key sealed.Secret
	// Token and Region can be empty.
	Token  sealed.Secret
	Region string
}

// s3Variables are all that the login of a [Bucket] may set. A proxy would let the login decide where the backups go.
var s3Variables = []string{"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_DEFAULT_REGION"}

// ParseS3Login parses lines NAME=VALUE as a backup task does: with comments, "export" and quotes around a value. Its errors do not
// quote the data.
func ParseS3Login(data []byte) (S3Login, error) {
	if len(data) > MaxLogin {
		return S3Login{}, fmt.Errorf("longer than %d bytes", MaxLogin)
	}
	text, err := textfile.Decode(data)
	if err != nil {
		return S3Login{}, err
	}
	values, err := parseVariables(string(text), s3Variables, "one of "+strings.Join(s3Variables, ", "))
	if err != nil {
		return S3Login{}, err
	}
	l := S3Login{KeyID: values["AWS_ACCESS_KEY_ID"], Key: values["AWS_SECRET_ACCESS_KEY"], Token: values["AWS_SESSION_TOKEN"], Region: string(values["AWS_DEFAULT_REGION"].Reveal())}
	switch {
	case l.KeyID.IsZero() || l.Key.IsZero():
		return S3Login{}, errors.New("want both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
	case l.Region != "" && !IsPlainName(l.Region):
		return S3Login{}, errors.New("AWS_DEFAULT_REGION: want the name of a region, such as eu-central-1")
	}
	return l, nil
}
