package containerd

import (
	"bytes"
	"debug/elf"
	"encoding/binary"
	"io"
	"path"
	"runtime"

	"github.com/skep-project/skep/internal/lazy"
)

const (
	// maxProgramHead limits what is read of a program. A loader whose name comes later is not checked.
	maxProgramHead = 4096
	// maxScriptHead is the part of a script that all kernels read. An interpreter with a longer name is not checked.
	maxScriptHead = 127
)

var shebang = lazy.Regexp(`^#![ \t]*([^ \t\n\x00]+)[ \t\n\x00]`)

// elfMachines has the architectures whose loaders are checked. All are little-endian, with 64 bits.
var elfMachines = map[string]elf.Machine{"amd64": elf.EM_X86_64, "arm64": elf.EM_AARCH64}

// missingInterpreter returns the interpreter of a regular file if the container certainly lacks it, and otherwise "".
func (f containerFiles) missingInterpreter(program string) string {
	resolved, err := f.resolve(program)
	if err != nil {
		return ""
	}
	file, err := f.image.Open(path.Join(".", resolved))
	if err != nil {
		return ""
	}
	defer file.Close() //nolint:errcheck // it is only read
	head, err := io.ReadAll(io.LimitReader(file, maxProgramHead))
	if err != nil {
		return ""
	}
	name := interpreter(head)
	if _, err := f.stat(name); path.IsAbs(name) && isMissing(err) {
		return name
	}
	return ""
}

// interpreter returns the interpreter of a script or the loader of an ELF file from its first bytes, or "".
func interpreter(head []byte) string {
	if found := shebang().FindSubmatch(head[:min(len(head), maxScriptHead)]); found != nil {
		return string(found[1])
	}
	return elfLoader(head)
}

// elfLoader returns "" for another architecture: an emulator in binfmt_misc can run the program with a loader of its own.
// It does not use elf.NewFile, which is not safe for untrusted files.
func elfLoader(head []byte) string {
	from := func(offset uint64) []byte { return head[min(offset, uint64(len(head))):] }
	var header elf.Header64
	if _, err := binary.Decode(head, binary.LittleEndian, &header); err != nil || !isNative(header) {
		return ""
	}
	table := from(header.Phoff)
	for range header.Phnum {
		var segment elf.Prog64
		size, err := binary.Decode(table, binary.LittleEndian, &segment)
		if err != nil {
			break
		}
		if elf.ProgType(segment.Type) == elf.PT_INTERP {
			name := from(segment.Off)
			return string(name[:max(0, bytes.IndexByte(name, 0))])
		}
		table = table[size:]
	}
	return ""
}

func isNative(header elf.Header64) bool {
	ident := append([]byte(elf.ELFMAG), byte(elf.ELFCLASS64), byte(elf.ELFDATA2LSB))
	machine, known := elfMachines[runtime.GOARCH]
	return known && elf.Machine(header.Machine) == machine && bytes.HasPrefix(header.Ident[:], ident)
}
