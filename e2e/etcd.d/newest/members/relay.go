//go:build quorate

package integration

import (
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"sync"

	"golang.org/x/sys/unix"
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

// ownsPort reports whether a child process has a TCP socket with this local port. It asks copies of the descriptors
// (pidfd_getfd(2)), because each read of /proc/net/tcp takes milliseconds, and a partitioned member connects often.
func ownsPort(pid, port int) bool {
	process, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return false
	}
	defer unix.Close(process)
	descriptors, _ := os.ReadDir(fmt.Sprintf("/proc/%d/fd", pid))
	for _, descriptor := range descriptors {
		number, _ := strconv.Atoi(descriptor.Name())
		copied, err := unix.PidfdGetfd(process, number, 0)
		if err != nil {
			continue
		}
		address, _ := unix.Getsockname(copied)
		unix.Close(copied)
		if local, isIPv4 := address.(*unix.SockaddrInet4); isIPv4 && local.Port == port {
			return true
		}
	}
	return false
}
