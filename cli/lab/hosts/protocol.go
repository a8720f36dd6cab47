package hosts

// The owner of a lab and the init of each host communicate over a socket of type
// SOCK_SEQPACKET. Each request or reply is one JSON packet. A request to start a process
// also carries its standard streams as file descriptors.

// controlFD is the file descriptor of the init's end of the socket.
const controlFD = 3

// maxPacket limits one request or reply. A longer command line is an error.
const maxPacket = 64 << 10

const (
	opSpawn  = "spawn"  // start Argv; the init answers at once, and again when the process ends
	opSignal = "signal" // send Signal to Pid, or to its group if negative
)

type request struct {
	Seq    uint64   `json:"seq"`
	Op     string   `json:"op"`
	Argv   []string `json:"argv,omitempty"`
	Env    []string `json:"env,omitempty"`
	Pid    int      `json:"pid,omitempty"`
	Signal int      `json:"signal,omitempty"`
	// Stopped makes a new process stop before its first instruction, until it receives SIGCONT.
	Stopped bool `json:"stopped,omitempty"`
}

// A reply answers the request with the same sequence. Sequence 0 reports that the host is
// up, or why it is not.
type reply struct {
	Seq   uint64 `json:"seq"`
	Pid   int    `json:"pid,omitempty"`
	Ended bool   `json:"ended,omitempty"`
	Code  int    `json:"code,omitempty"` // 128 + signal for a killed process
	Err   string `json:"err,omitempty"`
}

// A spec contains what an init needs to set up a host.
type spec struct {
	Name    string   `json:"name"`    // the hostname
	Dir     string   `json:"dir"`     // the host's directory on the machine
	Bin     string   `json:"bin"`     // mounted at BinDir
	Link    string   `json:"link"`    // the host's end of the link, which becomes eth0
	Address string   `json:"address"` // in CIDR form
	Gateway string   `json:"gateway"`
	Hidden  []string `json:"hidden"`
	Cgroups []cgroup `json:"cgroups"`
}
