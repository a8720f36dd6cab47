package identityspec

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/faults"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTheFaultsOfAnIdentityAreNamed(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		`identity {gid: 999 signal: "HUP"} container {mounts {target: "/run"} mounts {target: "/run/identity2"}}`: "",
		`container {mounts {target: "/run/identity"}}`:                                                            "",
		`identity {} container {mounts {target: "/run/identity/"}}`:                                               "mount at",
		`identity {} secrets {name: "key" target: "/run/identity/tls.key"}`:                                       "secret or config key",
		`identity {uid: 4000000000}`:                                                                              "want a uid",
		`identity {mode: 04755}`:                                                                                  "mode 4755",
		`identity {signal: "NOPE"}`:                                                                               "signal",
		`identity {signal: "SIGKILL"}`:                                                                            "no program can handle it",
		`identity {signal: "stop"}`:                                                                               "no program can handle it",
		`identity {signal: "19"}`:                                                                                 "no program can handle it",
		`identity {command: "a\0"}`:                                                                               "zero byte",
		`identity {expiry: 1}`:                                                                                    "expiry 1ns",
		`identity {tokens {name: "../a" audience: "a"}}`:                                                          "want a name",
		`identity {tokens {name: "a" audience: "a b"}}`:                                                           "audiences",
		`identity {tokens: [{name: "a" audience: "a"}, {name: "b" audience: "a"}, {name: "a" audience: "b"}]}`: "given twice",
	} {
		template := &modelv1.TaskTemplate{}
		if err := prototext.Unmarshal([]byte(text), template); err != nil {
			t.Fatal(err)
		}
		var f faults.List
		Complete(&f, template)
		if err := f.Err("web"); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}

func TestSettingsAreRefusedThatVerifiersWouldRefuse(t *testing.T) {
	t.Parallel()
	for text, valid := range map[string]bool{
		``: true, `trust_domain: "a-1.example.com" token_issuer: "https://id.example.com:8443/a" reserve: -1`: true,
		`trust_domain: "Example.com"`: false, `trust_domain: "../a"`: false, `trust_domain: "a:1"`: false, `expiry: 1`: false, `reserve: 9000000000000000000`: false,
		`token_issuer: "http://a"`: false, `token_issuer: "https://a/"`: false, `token_issuer: "https://a?b"`: false,
	} {
		s := &modelv1.ServiceCertSettings{}
		var f faults.List
		f.AddError("text", prototext.Unmarshal([]byte(text), s))
		if CheckSettings(&f, s); (len(f) == 0) != valid {
			t.Errorf("%s: faults %q", text, f)
		}
	}
}

func FuzzSetOption(f *testing.F) {
	for _, option := range []string{"uid=0", "gid=999", "mode=0440", "signal=HUP", "expiry=720h", "gid=", "x=y"} {
		f.Add(option)
	}
	f.Fuzz(func(t *testing.T, option string) {
		first, again := &modelv1.ServiceIdentity{}, &modelv1.ServiceIdentity{}
		if key, value, _ := strings.Cut(option, "="); SetOption(first, key, value) != nil {
			return
		}
		for _, shown := range Options(first) {
			if key, value, _ := strings.Cut(shown, "="); SetOption(again, key, value) != nil {
				t.Fatalf("%q is shown as %q, which is refused", option, shown)
			}
		}
		if !proto.Equal(first, again) {
			t.Errorf("%q is shown as %q", option, Options(first))
		}
	})
}

func FuzzParseToken(f *testing.F) {
	f.Add("name=vault,audience=a,audience=b")
	f.Fuzz(func(t *testing.T, text string) {
		if token, err := ParseToken(text); err == nil && (token.GetName() == "" || len(token.GetAudience()) == 0) {
			t.Errorf("%q gives %v", text, token)
		}
	})
}
