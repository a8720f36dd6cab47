package nftables

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"syscall"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/netns"
)

// maxTransaction is the send buffer in bytes. A change that does not fit fails, and needs nft.
const maxTransaction = 16 << 20

// A tableSocket changes the nftables tables of a network namespace. It stays open between two changes: to close one, the
// kernel waits until no packet uses the objects that the last change has deleted. This can take longer than the change.
//
// The library google/nftables cannot let a change depend on the generation of the tables, so another program could change them
// unnoticed. It also waits for one answer to each message, but the kernel can refuse all with a single one.
type tableSocket struct {
	file      *os.File
	namespace os.FileInfo
	answer    []byte // buffer of readAnswer
}

// openTableSocket opens a socket in the network namespace to which the file path refers.
func openTableSocket(path string) (*tableSocket, error) {
	namespace, err := os.Stat(path)
	if err != nil {
		return nil, fmt.Errorf("open network namespace: %w", err)
	}
	s := &tableSocket{namespace: namespace}
	if err := netns.Do(path, s.open); err != nil {
		return nil, err
	}
	return s, nil
}

// open opens the socket in the network namespace of the calling thread.
func (s *tableSocket) open() error {
	descriptor, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_NETFILTER)
	if err != nil {
		return fmt.Errorf("open a socket for nftables: %w", err)
	}
	s.file, s.answer = os.NewFile(uintptr(descriptor), "nftables"), make([]byte, os.Getpagesize())
	if unix.SetsockoptInt(descriptor, unix.SOL_SOCKET, unix.SO_SNDBUFFORCE, maxTransaction) != nil { // in a user namespace
		_ = unix.SetsockoptInt(descriptor, unix.SOL_SOCKET, unix.SO_SNDBUF, maxTransaction) // up to net.core.wmem_max
	}
	limit := unix.NsecToTimeval(int64(nftTimeout))
	err = errors.Join(
		unix.SetsockoptTimeval(descriptor, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &limit),
		unix.SetsockoptInt(descriptor, unix.SOL_NETLINK, unix.NETLINK_CAP_ACK, 1), // errors do not repeat the request
	)
	if err != nil {
		s.close()
		return fmt.Errorf("open a socket for nftables: %w", err)
	}
	return nil
}

// close can be called for a nil socket.
func (s *tableSocket) close() {
	if s != nil && s.file != nil {
		s.file.Close()
	}
}

// isIn reports whether path refers to the namespace of the socket. It returns false for a nil socket.
func (s *tableSocket) isIn(path string) bool {
	if s == nil || path == netns.Current { // the process always stays in its namespace
		return s != nil
	}
	now, err := os.Stat(path)
	return err == nil && os.SameFile(now, s.namespace)
}

// A Transaction contains changes of tables that take effect together.
type Transaction []*nl.NetlinkRequest

// Add adds a change of a table. family is that of the table.
func (t *Transaction) Add(kind, flags int, family uint8, attributes ...*nl.RtAttr) {
	r := nl.NewNetlinkRequest(unix.NFNL_SUBSYS_NFTABLES<<8|kind, flags)
	r.AddData(&nl.Nfgenmsg{NfgenFamily: family})
	for _, a := range attributes {
		r.AddData(a)
	}
	*t = append(*t, r)
}

// Commit makes the changes in the namespace of the calling thread. It returns ErrOtherContent if the tables have another generation.
func (t Transaction) Commit(generation uint32) error {
	var s tableSocket
	if err := s.open(); err != nil {
		return err
	}
	defer s.close()
	return s.commit(t, generation)
}

// commit makes the changes, unless the generation of the tables is another one. Then it returns ErrOtherContent. After an
// error, the socket must be closed, because it can have more answers.
func (s *tableSocket) commit(t Transaction, generation uint32) error {
	t[len(t)-1].Flags |= unix.NLM_F_ACK // the kernel answers after the commit, and at once only to errors
	begin := batchLimit(unix.NFNL_MSG_BATCH_BEGIN)
	begin.AddData(nl.NewRtAttr(unix.NFNL_BATCH_GENID, nl.BEUint32Attr(generation)))
	var all []byte
	for _, r := range append(append(Transaction{begin}, t...), batchLimit(unix.NFNL_MSG_BATCH_END)) {
		all = append(all, r.Serialize()...)
	}
	if err := unix.Sendto(int(s.file.Fd()), all, 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK}); err != nil {
		return fmt.Errorf("send: %w", err)
	}
	err := s.readAnswer()
	if errors.Is(err, unix.ERESTART) {
		return ErrOtherContent
	}
	return err
}

// batchLimit returns the first or last message of a transaction.
func batchLimit(kind int) *nl.NetlinkRequest {
	r := nl.NewNetlinkRequest(kind, 0)
	r.AddData(&nl.Nfgenmsg{ResId: binary.NativeEndian.Uint16([]byte{0, unix.NFNL_SUBSYS_NFTABLES})})
	return r
}

// readAnswer returns the first error, or nil if the kernel has made the changes.
func (s *tableSocket) readAnswer() error {
	for {
		size, _, err := unix.Recvfrom(int(s.file.Fd()), s.answer, 0)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			return fmt.Errorf("receive: %w", err)
		}
		messages, err := syscall.ParseNetlinkMessage(s.answer[:size])
		if err != nil {
			return fmt.Errorf("receive: %w", err)
		}
		for _, m := range messages {
			if m.Header.Type != unix.NLMSG_ERROR || len(m.Data) < 4 {
				continue
			}
			if code := binary.NativeEndian.Uint32(m.Data); code != 0 {
				return unix.Errno(-code) // the kernel writes a negative number
			}
			return nil
		}
	}
}
