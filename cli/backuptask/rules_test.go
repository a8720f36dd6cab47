package backuptask

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/internal/backupspec"
)

func TestHourlyBackupsExpireOnceADay(t *testing.T) {
	var kept []backup
	end := noon.Add(60 * day)
	for at := noon; !at.After(end); at = at.Add(time.Hour) {
		kept = append(kept, backup{Backup: backupspec.Backup{ID: at.String(), Time: at, Volumes: []string{"db"}}})
		ids := expired(kept, 30)
		if len(ids) > 0 && at.Hour() != 0 {
			t.Fatalf("%v expire at %v, want that only at midnight", ids, at)
		}
		kept = slices.DeleteFunc(kept, func(b backup) bool { return slices.Contains(ids, b.ID) })
	}
	if want := 28 + 2*24 + 13; len(kept) != want || !kept[0].Time.Equal(end.Add(-30*day+11*time.Hour)) {
		t.Errorf("got %d backups since %v, want %d of 30 days", len(kept), kept[0].Time, want)
	}
	if ids := expired(kept, 0); len(ids) > 0 {
		t.Errorf("%v expire with --keep all, want none", ids)
	}
}

func TestALoginHasOnlyVariablesOfStoresAndLeavesNoFallback(t *testing.T) {
	for _, c := range []struct{ repository, text, want string }{
		{"rest:", "# note\n\ns3cret", "line 3"},
		{"rest:", "s3cret==", "line 1"},
		{"rest:", "RESTIC_PASSWORD_COMMAND=s3cret", "line 1"},
		{"rest:", "ST_KEY=s3cret\x00", "line 1"},
		{"s3:", "", "needs AWS_ACCESS_KEY_ID"},
		{"s3:", "AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=s3cret\nAWS_SECRET_ACCESS_KEY=''", "needs AWS_SECRET_ACCESS_KEY"},
		{"azure:", "AZURE_ACCOUNT_NAME=a", "needs AZURE_ACCOUNT_KEY or AZURE_ACCOUNT_SAS"},
	} {
		if _, err := parseLogin(c.text, c.repository); err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%q: got %v, want %q without the secret", c.text, err, c.want)
		}
	}
}

func TestAValueOfALoginHasNeitherItsCommentNorOuterSpace(t *testing.T) {
	for line, want := range map[string]string{
		"ST_KEY=s3cret # of the shop":      "s3cret",
		"ST_KEY=s3cret\t# of the shop":     "s3cret",
		"ST_KEY= s3cret":                   "s3cret",
		"export  ST_KEY = s3cret \r":       "s3cret",
		`ST_KEY= "s3cret" # the "new" one`: "s3cret",
		"ST_KEY=' s3 #cret '":              " s3 #cret ",
		"ST_KEY=#s3#cr$et two":             "#s3#cr$et two",
		`ST_KEY="s3"cret"`:                 `s3"cret`,
		`ST_KEY="s3cret`:                   `"s3cret`,
		"ST_KEY= # none yet":               "",
	} {
		if l, err := parseLogin(line, "swift:"); err != nil || l.value("ST_KEY") != want {
			t.Errorf("%q: got %q, %v; want %q", line, l.value("ST_KEY"), err, want)
		}
	}
}

func TestAQuoteHasNoSecret(t *testing.T) {
	l, err := parseLogin("AWS_ACCESS_KEY_ID=a\r\nexport AWS_SECRET_ACCESS_KEY=\"s3cret\"\r\n", "s3:")
	if got, want := l.quote("Get \"https://a.test/x?sig=1\":\n\x1b s3cret"), `Get "https://a.test/x": ***`; err != nil || got != want {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

func TestResticFitsTheMemoryLimit(t *testing.T) {
	for _, c := range []struct{ file, limit, want string }{
		{"memory.max", "max", ""},
		{"memory.max", "536870912", "GOMEMLIMIT=357913940 GOMAXPROCS=4"},
		{"memory/memory.limit_in_bytes", "90000000", "GOMEMLIMIT=60000000 GOMAXPROCS=1"},
	} {
		dir := t.TempDir()
		os.Mkdir(dir+"/memory", 0o755)
		os.WriteFile(filepath.Join(dir, c.file), []byte(c.limit+"\n"), 0o644)
		if got := strings.Join(memorySettings(dir, 64), " "); got != c.want {
			t.Errorf("%s: got %q, want %q", c.limit, got, c.want)
		}
	}
}

func TestOnlyALongOutageOrAnErrorThatWillNotPassEndsACall(t *testing.T) {
	const retry = "Save(<data/1>) returned error, retrying after 1s: "
	const refused = retry + "dial tcp: connection refused"
	for _, test := range []struct {
		lines []string // one every 5 minutes
		want  error
	}{
		{[]string{refused, refused}, nil},
		{[]string{refused, refused, refused}, errUnreachable},
		{[]string{refused, "Save(<data/1>) operation successful after 1 retries", refused}, nil},
		{[]string{retry + "500", retry + "500"}, nil},
		{[]string{retry + "500", retry + "500", retry + "500"}, errStore},
		{[]string{retry + "The request signature we calculated does not match"}, errLogin},
		{[]string{retry + "Stat: Bucket name cannot be shorter than 3 characters"}, errBucketName},
		{[]string{retry + "tls: x509: certificate signed by unknown authority"}, errCertificate},
		{[]string{`{"message_type":"error","error":{"message":"open /data/db/x: permission denied"},"during":"archival"}`}, errUnreadable},
		{[]string{`{"message_type":"error","error":{"message":"write /tmp/x: no space left on device"},"during":"archival"}`}, errDiskFull},
	} {
		synctest.Test(t, func(t *testing.T) {
			var got error
			c := &call{warn: func(error) {}, abort: func(err error) { got = err }}
			for _, line := range test.lines {
				c.readError([]byte(line))
				time.Sleep(5 * time.Minute)
			}
			if !errors.Is(got, test.want) {
				t.Errorf("%q: got %v, want %v", test.lines, got, test.want)
			}
		})
	}
}

func TestProgressAppearsEveryTenSeconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		p := &progress{out: &out}
		p.setBytes("saving", 1<<20, 1<<30)
		watch(t.Context(), progressInterval, p.print, func(context.Context) error { time.Sleep(25 * time.Second); return nil })
		if want := strings.Repeat("saving: 1MiB of 1GiB\n", 2); out.String() != want {
			t.Errorf("got %q, want %q", &out, want)
		}
	})
}

func FuzzLogin(f *testing.F) {
	f.Add("AWS_ACCESS_KEY_ID=a\nexport AWS_SECRET_ACCESS_KEY='b'\n# c")
	f.Fuzz(func(t *testing.T, text string) {
		l, _ := parseLogin(text, "s3:")
		for name := range l {
			if !slices.Contains(backupspec.LoginVariables, name) || strings.ContainsAny(l.value(name), "\x00\n") || !l.has("AWS_SECRET_ACCESS_KEY") {
				t.Errorf("%q is accepted with %s", text, name)
			}
		}
	})
}

func FuzzOutput(f *testing.F) {
	f.Add([]byte(`[{"id":"a","hostname":"skep","paths":["/data/db"],"tags":["checked=2026-01-01:3","space=db:1","high-id=70000"]}]`))
	f.Add([]byte("Stat(<config/0>) returned error, retrying after 1s: EOF"))
	f.Fuzz(func(t *testing.T, line []byte) {
		c := &call{abort: func(error) {}, warn: func(error) {}, onMessage: func(message) {}}
		c.readOutput(line)
		c.readError(line)
		backups, _ := backupsOf(c.snapshots, backupspec.DataDir)
		for _, b := range backups {
			if b.checked.part < 0 || b.checked.part > checkParts || b.space[b.Volumes[0]] < 0 {
				t.Errorf("got %+v, want a valid part and space", b)
			}
		}
	})
}
