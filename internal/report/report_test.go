package report

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestSecretsWithAKnownFormAreMasked(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"join with SWMTKN-1-abc-def now":                                        "join with SWMTKN-*** now",
		"skepkey-1-abcd, AGE-SECRET-KEY-1ABC.":                                  "skepkey-***, AGE-SECRET-KEY-***.",
		"a\n-----BEGIN EC PRIVATE KEY-----\nx\n-----END EC PRIVATE KEY-----\nb": "a\n-----BEGIN EC PRIVATE KEY-----***\nb",
		`Get "https://bee:ho@n/ey@proxy:3128/": refused`:                        `Get "https://***@proxy:3128/": refused`,
		`Get "https://s3.test/blob?sig=honey&x=1": EOF`:                         `Get "https://s3.test/blob?***": EOF`,
		"Authorization: Bearer honey failed":                                    "Authorization: *** *** failed",
		`DB_PASSWORD=honey api-key: "two words" n=1`:                            `DB_PASSWORD=*** api-key: *** n=1`,
		`err="got {\"secret\":\"two words\"}" n=1`:                              `err="got {\"secret\":***}" n=1`,
		"its health check is: redis-cli -a changeme ping":                       "its health check is: ***",
		"mysql --password honey db":                                             "mysql --password *** db",
		"task failed: unhealthy: what it printed\nnext":                         "task failed: unhealthy: ***\nnext",
		`err="exit status 1" error_output="what it printed"`:                    `err="exit status 1" error_output=***`,
		`ctl: daemon: unexpected argument "honey"`:                              `ctl: daemon: unexpected argument ***`,
		"snapshot of db: its command exited with code 1: login as shop/honey":   "snapshot of db: its command exited with code 1: ***",
		`its command has ended with 1: "login as shop/honey"`:                   "its command has ended with 1: ***",
		"hook T0123/B0456/aBcDeFgH0123456789xyz failed":                         "hook *** failed",
		"node aafxassx3u1qhkhg9y96rbf1b at 10.0.0.1:2377 is down":               "node aafxassx3u1qhkhg9y96rbf1b at 10.0.0.1:2377 is down",
		"image r.test/app@sha256:" + strings.Repeat("a1", 32):                   "image r.test/app@sha256:" + strings.Repeat("a1", 32),
	} {
		if got := new(Mask).Apply(text); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

func TestKnownValuesAreMaskedInEveryForm(t *testing.T) {
	t.Parallel()
	var m Mask
	m.Learn(&modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{
		Env:  []string{"A=postgres://app:h0ney-1@database/shop", `B=say "hi" & go`, "C=true", "D=10.0.0.17", "E=postgres", "F=password"},
		Args: []string{"--key=h0ney-2"}, Labels: map[string]string{"auth": "h0ney-3", "com.docker.stack.namespace": "my-shop"},
		Mounts: []*modelv1.Mount{{VolumeOptions: map[string]string{"o": "user=a,pass=h0ney-4"}}},
	}})
	m.AddSettings("# SKEP_FLAGS=--not-this-1\nSKEP_FLAGS=\"--log-level debug --unlock-command 'get -u a:h0ney-5' \\\n  --backup-command=honeycomb\"\r\n")
	m.Keep("postgres")
	for text, want := range map[string]string{
		"h0ney-1 h0ney-2 xh0ney-3x h0ney-4 h0ney-5 honeycomb":             "*** *** x***x *** *** ***",
		`"say \"hi\" & go" say+%22hi%22+%26+go`:                           `"***" ***`,
		"password=unknown":                                                "***=***",
		"true 10.0.0.17 postgres my-shop database --log-level not-this-1": "true 10.0.0.17 postgres my-shop database --log-level not-this-1",
	} {
		if got := m.Apply(text); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

func TestTheBeginningOfAValueIsMaskedWhereAMessageWasCut(t *testing.T) {
	t.Parallel()
	var m Mask
	m.AddWhole("honey-1")
	m.AddWhole("honey-1-comb-a")
	m.AddWhole("honey-1-comb-bé")
	m.AddWhole("wax-and-pollen")
	for text, want := range map[string]string{
		"got wax-and-pol":                   "got ***",
		`err="got wax-and-pol …" n=1`:       `err="got *** …" n=1`,
		"got wax-and…; it is replaced":      "got ***…; it is replaced",
		"got honey-1-comb-b\uFFFD …":        "got ***\uFFFD …",
		"wax-and-honey, wax-a":              "wax-and-honey, wax-a",
		"honey-1-comb-c and honey-1-comb-a": "***-comb-c and ***",
	} {
		if got := m.Apply(text); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

func TestTheLongestValueIsFoundAmongManyThatBeginAlike(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2))
	word := func() string { return fmt.Sprintf("https:%b", random.IntN(1<<random.IntN(12))) }
	for range 100 {
		var set valueSet
		values := make([]string, 1+random.IntN(50))
		for i := range values {
			values[i] = word()
			set.add(values[i])
		}
		for range 100 {
			text, want := word()+".", 0
			for _, v := range values {
				if strings.HasPrefix(text, v) {
					want = max(want, len(v))
				}
			}
			if got := set.match(text); got != want {
				t.Fatalf("%q in %q: got %d, want %d", text, values, got, want)
			}
		}
	}
}

// BenchmarkMask shows that the work grows with the number of services, and not with its square.
func BenchmarkMask(b *testing.B) {
	for _, services := range []int{200, 2000} {
		b.Run(fmt.Sprint(services), func(b *testing.B) {
			journal := strings.Repeat(`level=WARN msg="pull failed" err="Head \"https://registry.test/v2/app\": timeout"`+"\n", 10*services)
			for b.Loop() {
				var m Mask
				for i := range 10 * services {
					m.Add(fmt.Sprintf("https://app%05d.test/v1", i))
				}
				m.Apply(journal)
			}
		})
	}
}

// FuzzMask checks that a value is masked whatever surrounds it.
func FuzzMask(f *testing.F) {
	f.Add("before ", "h0ney-1", " after")
	f.Add("password=", "a\"b\\c\n\xff", "://x@")
	f.Fuzz(func(t *testing.T, before, value, after string) {
		var m Mask
		m.AddSettings(before)
		value = "<<<" + value + ">>>"
		m.Add(value)
		if got := m.Apply(before + value + after); strings.Contains(got, value) && !strings.Contains(value, "*") {
			t.Errorf("%q is in %q", value, got)
		}
	})
}

// onlyJournalctl lets PATH have one program: a journalctl that runs script. Such a test cannot run in parallel.
func onlyJournalctl(t *testing.T, script string) {
	t.Helper()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "journalctl"), []byte("#!/bin/sh\n"+script+"\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir)
}

func TestALongJournalKeepsItsNewestWholeLines(t *testing.T) {
	onlyJournalctl(t, "echo newest; echo older; exec /usr/bin/yes an old line")
	j := journal(t.Context(), time.Now())
	if !strings.HasPrefix(j.Text, "an old line\n") || !strings.HasSuffix(j.Text, "line\nolder\nnewest\n") || len(j.Text) > MaxFile || j.Err == nil {
		t.Errorf("the journal has %d bytes, begins with %.20q, and has the error %v", len(j.Text), j.Text, j.Err)
	}
}

func TestTheReportOfAHostIsMaskedAndNamesAMissingProgram(t *testing.T) {
	onlyJournalctl(t, "echo newest token=honey; echo older")
	files := Host(t.Context(), &Mask{}, time.Now(), t.TempDir())
	if f := files[0]; f.Text != "older\nnewest token=***\n" || f.Err != nil {
		t.Errorf("the journal is %q, and has the error %v", f.Text, f.Err)
	}
	if f := files[1]; f.Err == nil || !strings.HasPrefix(f.Err.Error(), "nft: ") {
		t.Errorf("without nft, the firewall has the error %v", f.Err)
	}
	if f := files[2]; !strings.Contains(f.Text, "MiB free") {
		t.Errorf("the disks are %q", f.Text)
	}
}

func TestAHostWithoutAJournalSaysSoAndAQuietDaemonDoesNot(t *testing.T) {
	for script, want := range map[string]bool{"": true, `case "$*" in *--since*) ;; *) echo an old line ;; esac`: false} {
		onlyJournalctl(t, script)
		if f := journal(t.Context(), time.Now()); f.Text != "" || errors.Is(f.Err, errNoJournal) != want {
			t.Errorf("script %q: got %q and the error %v; want no lines, and an error: %t", script, f.Text, f.Err, want)
		}
	}
}
