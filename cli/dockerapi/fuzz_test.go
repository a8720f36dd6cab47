package dockerapi

import (
	"encoding/base64"
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"
)

// FuzzFilters checks that valid filters survive a round trip in the form of old clients.
func FuzzFilters(f *testing.F) {
	for _, text := range []string{"", `{}`, `{"label":{"a=b":true}}`, `{"label":["a=b","c"],"name":[]}`, `{"label":{"a":1}}`, `[]`, `null`} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		got, err := parseFilters(text)
		if err != nil {
			return
		}
		old, err := json.Marshal(got)
		if err != nil {
			t.Fatal(err)
		}
		again, err := parseFilters(string(old))
		if err != nil || len(got) != len(again) {
			t.Fatalf("%q: %v, and again %v (%v)", text, got, again, err)
		}
		for key, values := range got {
			if len(values)+len(again[key]) > 0 && !reflect.DeepEqual(values, again[key]) {
				t.Fatalf("%q: %s is %q, and again %q", text, key, values, again[key])
			}
		}
	})
}

// FuzzRegistryAuth checks that credentials never reach an error, and that both alphabets of base64 work.
func FuzzRegistryAuth(f *testing.F) {
	f.Add("", "")
	f.Add("anna", "s3cret?>")
	f.Add("\xff", "p")
	f.Fuzz(func(t *testing.T, user, password string) {
		raw, err := json.Marshal(map[string]string{"username": user, "password": password})
		if err != nil {
			t.Fatal(err)
		}
		for _, encoding := range []*base64.Encoding{base64.StdEncoding, base64.URLEncoding, base64.RawStdEncoding, base64.RawURLEncoding} {
			got, err := parseRegistryAuth(encoding.EncodeToString(raw))
			if err != nil || (got == nil) != (password == "") {
				t.Fatalf("%q %q: %v %v", user, password, got, err)
			}
		}
		if _, err := parseRegistryAuth("?" + password); err == nil || len(password) > 30 && strings.Contains(err.Error(), password) {
			t.Fatalf("a header that is no base64 gives the error %v", err)
		}
	})
}

// FuzzService checks that no request for a service makes the translation panic, and that what it accepts
// stays the same when it is translated again.
func FuzzService(f *testing.F) {
	f.Add([]byte(plainService))
	f.Add([]byte(stackService))
	f.Add([]byte(`{"TaskTemplate":{"ContainerSpec":{"Secrets":[{}],"Mounts":[{"Type":"image"}]}}}`))
	f.Add([]byte(`{"taskTemplate":{"ContainerSpec":{"Mounts":[null,{"Type":"bind","Source":"/etc","Target":"/host"}],"Healthcheck":{}}},"EndpointSpec":{"Ports":[{"TargetPort":80}]}}`))
	now, err := translate([]byte(stackService))
	if err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		if json.Unmarshal(body, new(swarm.ServiceSpec)) == nil {
			if _, err := keepUnknown(versionedRequest(oldestMinor, nil), body, now, laterServiceSettings); err != nil {
				t.Fatalf("an update with %s: %v", body, err)
			}
		}
		first, err := translate(body)
		if err != nil {
			return
		}
		text, err := json.Marshal(first)
		if err != nil {
			return // for example a duration that JSON cannot have
		}
		second, err := translate(text)
		if err != nil {
			t.Fatalf("%s\nis refused: %v", text, err)
		}
		if !reflect.DeepEqual(first, second) {
			t.Fatalf("%+v\nbecomes\n%+v", first, second)
		}
	})
}
