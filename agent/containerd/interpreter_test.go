package containerd

import (
	"bytes"
	"debug/elf"
	"encoding/binary"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"testing/fstest"

	imagespec "github.com/opencontainers/image-spec/specs-go/v1"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// linkedProgram returns the headers of an ELF file that needs a loader.
func linkedProgram(t testing.TB, machine elf.Machine, loader string) string {
	t.Helper()
	data, err := binary.Append(nil, binary.LittleEndian, struct {
		elf.Header64
		elf.Prog64
	}{
		elf.Header64{Ident: [16]byte{0x7f, 'E', 'L', 'F', 2, 1, 1}, Machine: uint16(machine), Phoff: 64, Phentsize: 56, Phnum: 1},
		elf.Prog64{Type: uint32(elf.PT_INTERP), Off: 120, Filesz: uint64(len(loader) + 1)},
	})
	if err != nil {
		t.Fatal(err)
	}
	return string(data) + loader + "\x00"
}

func TestAProgramIsRejectedIfTheImageLacksItsInterpreter(t *testing.T) {
	t.Parallel()
	native := elfMachines[runtime.GOARCH]
	for content, want := range map[string]string{
		"#!/bin/bash\n": "/bin/bash", "#! \t/bin/bash -e\n": "/bin/bash", "#!/bin/sh\r\n": "/bin/sh\r",
		"#!/bin/sh\n": "", "#!/bin/sh\t-e\r\n": "", "#!/bin/sh\x00x\n": "", "#!/data/python\n": "", "#!sh\n": "", "#!\n": "", "": "", "echo\n": "",
		"#!/" + strings.Repeat("x", 200) + "\n": "",

		linkedProgram(t, native, "/lib64/ld.so"):       "/lib64/ld.so",
		linkedProgram(t, native, "/lib/ld.so"):         "",
		linkedProgram(t, native, "/data/ld.so"):        "",
		linkedProgram(t, native, "/lib64/ld.so")[:125]: "",
		linkedProgram(t, elf.EM_MIPS, "/lib64/ld.so"):  "",
	} {
		image := fstest.MapFS{"usr/bin/app": {Mode: 0o755, Data: []byte(content)}, "bin/sh": {Mode: 0o755}, "lib/ld.so": {Mode: 0o755}}
		tmpl := &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Args: []string{"app"}, Mounts: []*modelv1.Mount{{Target: "/data"}}}}
		err := findProgram(image, tmpl, imagespec.ImageConfig{}, nil)
		if (err != nil) != (want != "") || err != nil && !strings.Contains(err.Error(), fmt.Sprintf("interpreter %q", want)) {
			t.Errorf("%q: got %v, want the missing interpreter %q", content, err, want)
		}
		image["bin/app"] = &fstest.MapFile{Mode: 0o755} // the init process goes on to this one
		if err := findProgram(image, tmpl, imagespec.ImageConfig{}, nil); err != nil {
			t.Errorf("%q, with another program later in PATH: %v", content, err)
		}
	}
}

func FuzzInterpreter(f *testing.F) {
	f.Add([]byte("#!/bin/sh -e\n"))
	f.Add([]byte(linkedProgram(f, elfMachines[runtime.GOARCH], "/lib/ld.so")))
	f.Fuzz(func(t *testing.T, head []byte) {
		if got := interpreter(head); !bytes.Contains(head, []byte(got)) || strings.Contains(got, "\x00") {
			t.Errorf("got %q, want a path from the file", got)
		}
	})
}
