//go:build quorate

package integration

import (
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
)

// relay forwards the connections of a listener to a TCP address.
type relay struct {
	listener    net.Listener
	connections sync.Map
	running     sync.WaitGroup
}

func startRelay(listener net.Listener, target string, refuses func(net.Conn) bool) *relay {
	r := &relay{listener: listener}
	r.running.Go(func() {
		for {
			incoming, err := listener.Accept()
			if err != nil {
				r.drop(func(net.Conn) bool { return true })
				return
			}
			r.connections.Store(incoming, true)
			r.running.Go(func() {
				defer r.connections.Delete(incoming)
				defer incoming.Close()
				if !refuses(incoming) {
					r.forward(incoming, target)
				}
			})
		}
	})
	return r
}

func (r *relay) forward(incoming net.Conn, target string) {
	outgoing, err := net.Dial("tcp", target)
	if err != nil {
		return
	}
	r.running.Go(func() {
		io.Copy(outgoing, incoming)
		outgoing.Close()
	})
	io.Copy(incoming, outgoing)
}

// drop closes the connections that match.
func (r *relay) drop(matches func(net.Conn) bool) {
	r.connections.Range(func(connection, _ any) bool {
		if matches(connection.(net.Conn)) {
			connection.(net.Conn).Close()
		}
		return true
	})
}

// stop returns when all goroutines have ended, because the tests check for leaked ones.
func (r *relay) stop() {
	r.listener.Close()
	r.running.Wait()
}

// ownsPort reports whether a process has a TCP socket with this local port; see proc_net(5).
func ownsPort(pid, port int) bool {
	sockets := map[string]bool{}
	descriptors, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid))
	for _, descriptor := range descriptors {
		target, _ := os.Readlink(descriptor)
		sockets[target] = true
	}
	table, _ := os.ReadFile("/proc/net/tcp")
	for line := range strings.Lines(string(table)) {
		fields := strings.Fields(line)
		if len(fields) > 9 && strings.HasSuffix(fields[1], fmt.Sprintf(":%04X", port)) && sockets["socket:["+fields[9]+"]"] {
			return true
		}
	}
	return false
}
