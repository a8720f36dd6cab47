package backupspec

import (
	"fmt"
	"net/url"
	"strings"
	"testing"
	"unicode"

	"github.com/skep-project/skep/internal/textfile/textfiletest"
)

func TestABucketHasTheSyntaxOfARepository(t *testing.T) {
	t.Parallel()
	for location, want := range map[string]Bucket{
		"s3:s3.example.com/swarm":                {"https", "s3.example.com", "swarm", ""},
		"s3:https://S3.example.com:443/swarm/":   {"https", "s3.example.com", "swarm", ""},
		"s3:http://10.0.0.1:9000/swarm/prod/v.1": {"http", "10.0.0.1:9000", "swarm", "prod/v.1/"},
		"s3:[fd00::1]:9000/a_b":                  {"https", "[fd00::1]:9000", "a_b", ""},
	} {
		if got, err := ParseBucket(location); got != want || err != nil || CheckRepository(location) != nil {
			t.Errorf("%s: got %v, %v; want %v, also for a volume", location, got, err, want)
		}
	}
	for _, location := range []string{
		"", "s3:", "s3:host", "s3:host/", "s3://bucket/folder", "host/bucket", "rest:https://host/a", "s3:ftp://host/a", "s3:host/a//b", "s3:host/a/../b", "s3:host/a b",
		"s3:host/a%2Fb", "s3:host/a?x=s3cret", "s3:host/a#b", "s3:host:port/a", "s3:https://id:s3cret@host/a", "s3:host/" + strings.Repeat("a", maxRepository),
	} {
		if got, err := ParseBucket(location); err == nil || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%.40s: got %v, %v; want an error without the location", location, got, err)
		}
	}
}

func TestFoldersAndSpellingsOfOneBucketAreTheSameBucket(t *testing.T) {
	t.Parallel()
	for other, want := range map[string]bool{
		"s3:https://HOST:443/swarm/volumes/db": true, "s3:http://host/swarm/a+b": true,
		"s3:host/swarm2/db": false, "s3:host:9000/swarm/db": false, "s3:other/swarm": false, "rest:https://host/swarm": false, "": false,
	} {
		if got := SameBucket(other, "s3:host/swarm/prod"); got != want {
			t.Errorf("%q: got %v, want %v", other, got, want)
		}
	}
}

const someLogin = "# of the swarm\nexport AWS_ACCESS_KEY_ID = id # ours\nAWS_SECRET_ACCESS_KEY=\"s3cret #$x\"\nAWS_SESSION_TOKEN='t'\nAWS_DEFAULT_REGION=fsn1\n"

func TestALoginIsReadHoweverAnEditorHasSavedIt(t *testing.T) {
	t.Parallel()
	for _, v := range textfiletest.Variants(someLogin) {
		l, err := ParseS3Login(v.Data)
		got := fmt.Sprintf("%s|%s|%s|%s", l.KeyID.Reveal(), l.Key.Reveal(), l.Token.Reveal(), l.Region)
		if v.Cause == "" && (err != nil || got != "id|s3cret #$x|t|fsn1") || v.Cause != "" && err == nil {
			t.Errorf("%s: got %s, %v", v.Name, got, err)
		}
	}
}

func TestAnInvalidLoginIsRefusedWithoutItsText(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"":                                      "want both",
		"AWS_SECRET_ACCESS_KEY=s3cret":          "want both",
		someLogin + "s3cret":                    "line 6: want NAME=VALUE",
		someLogin + "s3cret==":                  "line 6: want one of",
		someLogin + "HTTPS_PROXY=http://s3cret": "line 6: want one of",
		someLogin + "AWS_DEFAULT_REGION=s3cret/a":   "the name of a region",
		someLogin + strings.Repeat("#\n", MaxLogin): "longer than",
	} {
		if _, err := ParseS3Login([]byte(text)); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%.140q: got %v, want %q", text, err, want)
		}
	}
}

func FuzzBucket(f *testing.F) {
	f.Add("s3:http://[::1]:9000/a/b")
	f.Fuzz(func(t *testing.T, location string) {
		b, err := ParseBucket(location)
		if err != nil {
			return
		}
		path := "/" + b.Name + "/" + b.Folder
		if u := (url.URL{Path: path}); u.EscapedPath() != path || strings.Contains(path, "/../") || !SameBucket(location, location) {
			t.Errorf("%q has the path %q", location, path)
		}
	})
}

func FuzzS3Login(f *testing.F) {
	f.Add([]byte(someLogin))
	f.Fuzz(func(t *testing.T, data []byte) {
		l, err := ParseS3Login(data)
		headers := string(l.KeyID.Reveal()) + string(l.Token.Reveal()) + l.Region
		if err == nil && (l.Key.IsZero() || strings.ContainsFunc(headers, unicode.IsControl)) {
			t.Errorf("%q is accepted", data)
		}
	})
}
