//go:build lab

package production

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/testenv"
	"github.com/skep-project/skep/internal/textfile/textfiletest"
)

const (
	idAndRegion = "AWS_ACCESS_KEY_ID=id\nAWS_DEFAULT_REGION=eu-north-1\n"
	plainLogin  = idAndRegion + "AWS_SECRET_ACCESS_KEY=honey\n"
)

// saveBackup runs the script of the example with a login file and a bucket. It returns what the script has printed.
func saveBackup(t *testing.T, login string, bucket http.HandlerFunc) (string, error) {
	t.Helper()
	return saveBackupWith(t, login, bucket, "backup", "SKEP_BACKUP_NAME=name")
}

// saveBackupWith is saveBackup with another input and environment. Like "sh save-backup", it ignores the first line of the script.
func saveBackupWith(t *testing.T, login string, bucket http.HandlerFunc, input string, env ...string) (string, error) {
	t.Helper()
	testenv.Need(t, "curl", "awk", "iconv")
	script, err := os.ReadFile(source + "/etc/skep/save-backup")
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "s3.env")
	if err := os.WriteFile(file, []byte(login), 0o600); err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(bucket)
	defer server.Close()
	values := strings.NewReplacer("https://s3.example.com", server.URL, "/etc/skep/s3.env", file)
	cmd := exec.CommandContext(t.Context(), "sh", "-c", values.Replace(string(script)))
	cmd.Env, cmd.Stdin = append(env, "PATH="+os.Getenv("PATH")), strings.NewReader(input)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

var authorization = regexp.MustCompile(`Credential=id/(\d+/eu-north-1/s3/aws4_request), SignedHeaders=(\S+), Signature=(\w+)`)

// acceptOnly returns a bucket that checks the signature of a request, as S3 does, with the id and region of idAndRegion.
func acceptOnly(secret, sessionToken string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		sent := authorization.FindStringSubmatch(r.Header.Get("Authorization"))
		if sent == nil || r.Header.Get("X-Amz-Security-Token") != sessionToken {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		scope, signed := sent[1], sent[2]
		r.Header.Set("Host", r.Host)
		request := []string{r.Method, r.URL.Path, ""}
		for name := range strings.SplitSeq(signed, ";") {
			request = append(request, name+":"+r.Header.Get(name))
		}
		request = append(request, "", signed, r.Header.Get("X-Amz-Content-Sha256"))
		text := fmt.Sprintf("AWS4-HMAC-SHA256\n%s\n%s\n%x", r.Header.Get("X-Amz-Date"), scope, sha256.Sum256([]byte(strings.Join(request, "\n"))))
		key := []byte("AWS4" + secret)
		for _, part := range append(strings.Split(scope, "/"), text) {
			mac := hmac.New(sha256.New, key)
			mac.Write([]byte(part))
			key = mac.Sum(nil)
		}
		if hex.EncodeToString(key) != sent[3] {
			w.WriteHeader(http.StatusForbidden)
		}
	}
}

func TestTheBackupScriptFailsUnlessTheBucketStoresTheFile(t *testing.T) {
	for _, status := range []int{http.StatusOK, http.StatusMovedPermanently, http.StatusForbidden} {
		out, err := saveBackup(t, plainLogin, func(w http.ResponseWriter, r *http.Request) {
			if body, err := io.ReadAll(r.Body); string(body) != "backup" || r.URL.Path != "/swarm-backups/name" {
				t.Errorf("the bucket gets %q for %s: %v", body, r.URL.Path, err)
			}
			w.WriteHeader(status)
		})
		if (err == nil) != (status == http.StatusOK) {
			t.Errorf("after status %d, the script returns %v: %s", status, err, out)
		}
	}
}

func TestTheBackupScriptSendsNothingWithoutABackupAndItsName(t *testing.T) {
	for _, c := range []struct{ input, env, want string }{
		{"", "SKEP_BACKUP_NAME=name", "standard input is empty"},
		{"backup", "SKEP_BACKUP_NAME=", "SKEP_BACKUP_NAME is not set"},
		{"backup", "OTHER=name", "SKEP_BACKUP_NAME is not set"},
	} {
		bucket := func(http.ResponseWriter, *http.Request) { t.Errorf("%+v: the bucket gets a request", c) }
		if out, err := saveBackupWith(t, plainLogin, bucket, c.input, c.env); err == nil || !strings.Contains(out, c.want) {
			t.Errorf("%+v: got %v and the output %q", c, err, out)
		}
	}
}

func TestTheBackupScriptReadsValuesAsTheLoginOfAVolumeBackupDoes(t *testing.T) {
	for line, secret := range map[string]string{
		`NAME=honey`:                      `honey`,
		`  export NAME = honey  `:         `honey`,
		"NAME=honey\t# it's a comment":    `honey`,
		`NAME=ho#ney=`:                    `ho#ney=`,
		`NAME="ho # ney " # "a comment"`:  `ho # ney `,
		`NAME= 'ho"ney'`:                  `ho"ney`,
		`NAME="honey`:                     `"honey`,
		"NAME=$HOME`id`$(id);&":           "$HOME`id`$(id);&",
		`NAME=ho\ney\\:û\`:                `ho\ney\\:û\`,
		"# NAME=old\nNAME=a\n\nNAME=b":    `b`,
		"\ufeffNAME=of-a-joined-file\r\n": `of-a-joined-file`,
	} {
		login := idAndRegion + strings.ReplaceAll(line, "NAME", "AWS_SECRET_ACCESS_KEY")
		if out, err := saveBackup(t, login, acceptOnly(secret, "")); err != nil || out != "" {
			t.Errorf("%q: got %v and the output %q, want a signature with %q", line, err, out, secret)
		}
	}
	if out, err := saveBackup(t, plainLogin+"AWS_SESSION_TOKEN=a/b+c=", acceptOnly("honey", "a/b+c=")); err != nil {
		t.Errorf("with a session token: %v: %s", err, out)
	}
}

func TestTheBackupScriptReadsItsLoginAsEditorsSaveIt(t *testing.T) {
	for _, v := range textfiletest.Variants(plainLogin) {
		out, err := saveBackup(t, string(v.Data), acceptOnly("honey", ""))
		if err != nil && v.Cause == "" || strings.Contains(out, "honey") {
			t.Errorf("%s: got %v and the output %q", v.Name, err, out)
		}
	}
}

func TestTheBackupScriptNamesTheFaultOfItsLoginAndNoValue(t *testing.T) {
	for login, want := range map[string]string{
		plainLogin + "AWS_REGION=honey":              "s3.env: line 4: want AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_DEFAULT_REGION or",
		"# a\r\nAWS_SECRET_ACCESS_KEY=\r\nhoney\r\n": "s3.env: line 3: want NAME=VALUE",
		"honey==": "s3.env: line 1: want AWS_ACCESS_KEY_ID",
		idAndRegion + "AWS_SECRET_ACCESS_KEY=honey\tx": "s3.env: line 3: want NAME=VALUE",
		idAndRegion + "AWS_SECRET_ACCESS_KEY= # honey": "s3.env: AWS_SECRET_ACCESS_KEY is missing",
		"": "s3.env: AWS_ACCESS_KEY_ID is missing",
	} {
		out, err := saveBackup(t, login, func(http.ResponseWriter, *http.Request) { t.Errorf("%q: the bucket gets a request", login) })
		if err == nil || !strings.Contains(out, want) || strings.Contains(out, "honey") {
			t.Errorf("%q: got %v and the output %q, want %q", login, err, out, want)
		}
	}
}
