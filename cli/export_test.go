package cli

// Guides lets the tests that need a fake swarm read the examples.
var Guides = guides
