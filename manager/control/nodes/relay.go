package nodes

import (
	"errors"
	"io"

	"google.golang.org/grpc"

	"github.com/skep-project/skep/internal/rpc"
)

// relayRequests passes the client's messages unchanged to a node, until one of the streams ends.
func relayRequests(client grpc.ServerStream, node Stream) {
	for {
		m := &rpc.Encoded{}
		err := client.RecvMsg(m)
		if errors.Is(err, io.EOF) {
			return // the client sends nothing more and still reads
		}
		if err != nil || node.Send(m) != nil {
			node.Close()
			return
		}
	}
}

// relayAnswers passes the messages of a node unchanged to the client, until the node has sent everything.
func relayAnswers(node Stream, client grpc.ServerStream) error {
	return eachAnswer(node, func(m *rpc.Encoded) error { return client.SendMsg(m) })
}

// eachAnswer calls use for the messages of a node, until the node has sent everything.
func eachAnswer[M any](node Stream, use func(*M) error) error {
	for {
		m := new(M)
		if err := node.Recv(m); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if err := use(m); err != nil {
			return err
		}
	}
}
