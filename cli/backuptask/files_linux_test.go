package backuptask

import (
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/testenv"
)

// newConfinedFixture returns a fixture whose restic has only the capabilities that each container has for files.
func newConfinedFixture(t *testing.T) *fixture {
	testenv.Need(t, testenv.Root, testenv.Requirement("setpriv"))
	f := newFixture(t)
	f.wrap(`exec setpriv --inh-caps=-all --bounding-set=-all,+chown,+dac_override,+fowner,+fsetid,+setfcap "$restic" "$@"`)
	return f
}

func (f *fixture) saveAndRestore() {
	f.Helper()
	id := f.save(0, nil)
	f.mountEmpty("db")
	f.do(backupspec.Restore, id, nil)
}

func TestARestoreLacksOnlyDevicesAndSockets(t *testing.T) {
	f := newConfinedFixture(t)
	db := f.dataDir + "/db/"
	for _, name := range []string{"null", "*", "**", "r?ws", "[r]ows", `\rows`, "rows ", "$x,\n\xff["} {
		f.must(unix.Mknod(db+name, unix.S_IFCHR, int(unix.Mkdev(1, 3))))
	}
	for name, kind := range map[string]uint32{
		"disk": unix.S_IFBLK, "socket": unix.S_IFSOCK, "pipe": unix.S_IFIFO, "whiteout": unix.S_IFCHR, "odd\n\xff\\": unix.S_IFREG,
	} {
		f.must(unix.Mknod(db+name, kind, 0))
	}
	f.saveAndRestore()
	entries, err := os.ReadDir(db)
	f.must(err)
	var got []string
	for _, e := range entries {
		got = append(got, e.Name())
	}
	if want := []string{"odd\n\xff\\", "pipe", "rows", "whiteout"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestARestoreSetsOnlyTheAttributesThatAContainerMay(t *testing.T) {
	f := newConfinedFixture(t)
	const acl = "\x02\x00\x00\x00" + "\x01\x00\x07\x00\xff\xff\xff\xff" + "\x02\x00\x04\x00\x00\x00\x02\x00" +
		"\x04\x00\x05\x00\xff\xff\xff\xff" + "\x10\x00\x05\x00\xff\xff\xff\xff" + "\x20\x00\x00\x00\xff\xff\xff\xff"
	db, rows := f.dataDir+"/db", f.dataDir+"/db/rows"
	kept := []struct{ path, name, value string }{
		{rows, "user.a", "1"},
		{rows, "user.example.com/b", "2"},
		{rows, "security.capability", "\x01\x00\x00\x02\x00\x04" + strings.Repeat("\x00", 14)},
		{rows, "system.posix_acl_access", acl},
		{db, "system.posix_acl_default", acl},
	}
	for _, a := range kept {
		if err := unix.Setxattr(a.path, a.name, []byte(a.value), 0); err != nil {
			testenv.Lacks(t, "attribute %s: %v", a.name, err)
		}
	}
	f.must(unix.Setxattr(rows, "security.NTACL", []byte("of Samba"), 0))
	f.saveAndRestore()
	for _, a := range kept {
		got := make([]byte, len(a.value))
		if _, err := unix.Getxattr(a.path, a.name, got); err != nil || string(got) != a.value {
			t.Errorf("%s: got %q, %v; want %q", a.name, got, err, a.value)
		}
	}
}

func TestTooManyDevicesFailTheRun(t *testing.T) {
	f := newConfinedFixture(t)
	null := f.dataDir + "/db/null"
	f.must(unix.Mknod(null, unix.S_IFCHR, int(unix.Mkdev(1, 3))))
	for i := range maxDevices {
		f.must(os.Link(null, null+strconv.Itoa(i)))
	}
	f.save(0, errDevices)
}
