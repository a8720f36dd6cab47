package conn

import (
	"slices"
	"strings"
	"testing"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

var someRoot = strings.Repeat("1a", 25)

func TestALoginAddressNamesARootAndManagers(t *testing.T) {
	t.Parallel()
	_, managers, err := ParseLoginAddress(someRoot + "@m1,10.0.0.2:2378,[fd00::1]:2377\n")
	if want := []string{"m1:2377", "10.0.0.2:2378", "[fd00::1]:2377"}; err != nil || !slices.Equal(managers, want) {
		t.Errorf("got %q, %v; want %q", managers, err, want)
	}
	for _, text := range []string{"ROOT@m1", someRoot + "@", someRoot + "@m1,", someRoot + "@m1:0", someRoot + "@a@b", someRoot + "@m" + strings.Repeat(",m", maxLoginManagers)} {
		if _, _, err := ParseLoginAddress(text); err == nil {
			t.Errorf("%.70q is accepted", text)
		}
	}
}

func FuzzLoginAddress(f *testing.F) {
	f.Add(someRoot + "@m1,[::1]:1")
	f.Fuzz(func(t *testing.T, text string) {
		pin, managers, err := ParseLoginAddress(text)
		if err != nil {
			return
		}
		printed := FormatLoginAddress(&controlv1.LoginAddress{Pin: pin[:], Managers: managers})
		if again, same, err := ParseLoginAddress(printed); err != nil || again != pin || !slices.Equal(same, managers) {
			t.Errorf("%q is printed as %q, which gives %q, %v", text, printed, same, err)
		}
	})
}
