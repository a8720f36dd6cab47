package lab

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestDropTable(t *testing.T) {
	t.Parallel()
	got := dropTable(map[string]drop{
		"02:00:00:00:00:13": {100, true}, "02:00:00:00:00:12": {25, false}, "02:00:00:00:00:14": {},
	})
	_, rules, _ := strings.Cut(got, "policy accept; }; ")
	const want = "add rule netdev skep_lab arrive ether saddr 02:00:00:00:00:12 numgen random mod 100 < 25 drop; " +
		"add rule netdev skep_lab arrive ether saddr 02:00:00:00:00:13 meta protocol ip drop; "
	if rules != want {
		t.Errorf("rules %q, want %q", rules, want)
	}
}

func TestFindVDSO(t *testing.T) {
	t.Parallel()
	const list = "00400000-004b2000 r-xp 00000000 fe:00 123 /bin/ctl\n" +
		"7f9c76c41000-7f9c76c45000 r--p 00000000 00:00 0                          [vvar]\n" +
		"7f9c76c45000-7f9c76c47000 r-xp 00000000 00:00 0                          [vdso]\n"
	if from, to, err := findVDSO(list); err != nil || from != 0x7f9c76c45000 || to != 0x7f9c76c47000 {
		t.Errorf("findVDSO = %x, %x, %v", from, to, err)
	}
	for _, list := range []string{"", "nonsense [vdso]\n", "2000-1000 r-xp [vdso]\n", "0-ffffffffffffffff r-xp [vdso]\n"} {
		if from, to, err := findVDSO(list); err == nil {
			t.Errorf("findVDSO(%q) = %x, %x, want an error or a valid range", list, from, to)
		}
	}
}

func TestStoppedAt(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]uint64{
		"202 0x635960 0x80 0x0 0x0 0x0 0x0 0x30e4a8471e68 0x486a83\n": 0x486a83,
		"-1 0x7ffd00 0x7f9c76c45af0\n":                                0x7f9c76c45af0,
	} {
		if pc, still := stoppedAt(text); !still || pc != want {
			t.Errorf("stoppedAt(%q) = %x, %v; want %x", text, pc, still, want)
		}
	}
	for _, text := range []string{"running\n", "", "-1 0x1 there\n"} {
		if pc, still := stoppedAt(text); still {
			t.Errorf("stoppedAt(%q) = %x, want none", text, pc)
		}
	}
}

// FuzzVDSO checks that invalid mappings and vDSO code cause no panic.
func FuzzVDSO(f *testing.F) {
	f.Add("7f9c76c45000-7f9c76c47000 r-xp 00000000 00:00 0 [vdso]\n", []byte("\x7fELF"))
	f.Fuzz(func(t *testing.T, list string, code []byte) {
		if from, to, err := findVDSO(list); err == nil && (from >= to || to-from > maxVDSO) {
			t.Errorf("findVDSO(%q) = %x, %x, want an error or a valid range", list, from, to)
		}
		v := vdso{code: code}
		if entry, err := v.entry(); err == nil {
			if at, ok := v.stepped(entry); ok && at >= uint64(len(code)) {
				t.Errorf("offset of the stepped code is %d, the vDSO has %d bytes", at, len(code))
			}
		}
		if at, err := v.codeOffset(); err == nil && at+uint64(len(steppedClock)) > uint64(len(code)) {
			t.Errorf("offset for the new code is %d, the vDSO has %d bytes", at, len(code))
		}
	})
}

func TestADirectoryOfTheMachineIsNotTheDiskOfAHost(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	image := filepath.Join(dir, diskImage)
	if err := os.WriteFile(image, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := withDirFD(dir, func(fd int) error { return checkLoopDevice(fd, image) }); err == nil {
		t.Errorf("%s counts as a mount of %s, want an error", dir, image)
	}
}
