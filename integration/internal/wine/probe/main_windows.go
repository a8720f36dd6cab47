// Probe replaces the programs of Windows that Wine does not have:
//
//	probe access PATH                     prints the access list of a file or pipe, with ME for this user
//	probe pipe PATH                       connects its input and output to a named pipe
//	probe ssh KEY OPTION... HOST COMMAND  runs a command as root; like OpenSSH for Windows, it has no ControlMaster
package main

import (
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/Microsoft/go-winio"
	"golang.org/x/crypto/ssh"
	"golang.org/x/sys/windows"
)

func main() {
	map[string]func(string){"access": printAccess, "pipe": connectPipe, "ssh": runSSH}[os.Args[1]](os.Args[2])
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func printAccess(name string) {
	file := must(os.Open(name))
	defer file.Close()
	list := must(windows.GetSecurityInfo(windows.Handle(file.Fd()), windows.SE_KERNEL_OBJECT, windows.DACL_SECURITY_INFORMATION))
	me := must(windows.GetCurrentProcessToken().GetTokenUser()).User.Sid
	fmt.Print(strings.ReplaceAll(list.String(), me.String(), "ME"))
}

func connectPipe(name string) {
	pipe := must(winio.DialPipe(name, nil))
	must(io.Copy(pipe, os.Stdin))
	must(io.Copy(os.Stdout, pipe))
}

func runSSH(keyFile string) {
	rest := os.Args[slices.Index(os.Args, "--")+1:]
	if slices.Contains(os.Args, "-S") {
		log.Fatal("getsockname failed: Not a socket")
	}
	if slices.Contains(os.Args, "-G") {
		fmt.Printf("user root\r\nhostname %s\r\nport 22\r\n", rest[0])
		return
	}
	key := must(ssh.ParsePrivateKey(must(os.ReadFile(keyFile)))) // of the user and of the host
	client := must(ssh.Dial("tcp", net.JoinHostPort(rest[0], "22"), &ssh.ClientConfig{
		User: "root", Auth: []ssh.AuthMethod{ssh.PublicKeys(key)}, HostKeyCallback: ssh.FixedHostKey(key.PublicKey()),
	}))
	session := must(client.NewSession())
	session.Stdin, session.Stdout, session.Stderr = os.Stdin, os.Stdout, os.Stderr
	err := session.Run(strings.Join(rest[1:], " "))
	if exit, ok := errors.AsType[*ssh.ExitError](err); ok {
		os.Exit(exit.ExitStatus())
	}
	must(0, err)
}
