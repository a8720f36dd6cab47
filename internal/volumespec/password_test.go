package volumespec

import "testing"

func TestPasswordsInMountOptionsAreHidden(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"":                       "",
		"addr=192.0.2.1,rw":      "addr=192.0.2.1,rw",
		"password=hunter2":       "password=(hidden)",
		"username=web,pass=a=b,": "username=web,pass=(hidden),",
		"rw, Password=a,,b\",,,,ro,password2=c,uid=7":              "rw, Password=(hidden),password2=(hidden),uid=7",
		"name=admin,secret=QUJD==,ro":                              "name=admin,secret=(hidden),ro",
		"bypass=1,nopass,passdir":                                  "bypass=1,nopass,passdir",
		`type=volume,target=/x,"volume-opt=o=password=hunter2,ro"`: `type=volume,target=/x,"volume-opt=o=password=(hidden),ro"`,
	} {
		got := HidePasswords(text)
		if got != want {
			t.Errorf("%q became %q, want %q", text, got, want)
		}
		if again := HidePasswords(got); again != got {
			t.Errorf("%q became %q, want no further change", got, again)
		}
	}
}
