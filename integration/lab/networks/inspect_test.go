//go:build lab

package networks

// inspect asks other nodes from a manager.
func inspect(s *swarm) {
	s.Must("m1", "ctl node inspect --pretty w1", "Container Network:", "- m1 (", "- w2 (", ": last handshake ")
	s.Must("m1", "ctl network check api web", "no fault found") // the task runs on w1
	s.MustExit("w2", "ctl network check api web", 1, "api.1 runs on w1 (", "or on a manager")
}
