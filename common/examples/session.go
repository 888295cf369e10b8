// Stores a session, takes a lock, and watches the sessions while it holds the lock.
//
//	go run session.go [URL[,URL...] [CHANGES]]
//
// It ends after CHANGES changes, 1 by default. A secured cluster needs https:// URLs, a
// token in RAFTNODE_TOKEN, and the path of its CA certificate in RAFTNODE_CA.
package main

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"
)

var (
	urls        = []string{"http://127.0.0.1:7420"}
	token       = os.Getenv("RAFTNODE_TOKEN")
	transport   = http.DefaultTransport.(*http.Transport).Clone()
	errNotFound = errors.New("not found")
)

const timeout = 10 * time.Second

// send returns the status and the body of the reply, or else 0 and the reason.
func send(request *http.Request, timeout time.Duration) (int, string) {
	if token != "" && request.URL.Scheme == "https" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	response, err := (&http.Client{Transport: transport, Timeout: timeout}).Do(request)
	if err != nil {
		return 0, err.Error()
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		return 0, err.Error()
	}
	return response.StatusCode, string(text)
}

// call tries one member after another for a minute, and decodes the JSON of the reply.
func call(method, path, body string, timeout time.Duration, reply any) error {
	// All attempts have the same key, so the cluster applies a write only once.
	key := make([]byte, 16)
	if _, err := rand.Read(key); err != nil {
		return err
	}
	for began := time.Now(); time.Since(began) < time.Minute; {
		request, err := http.NewRequest(method, urls[0]+"/v1/"+path, strings.NewReader(body))
		if err != nil {
			return err
		}
		request.Header.Set("Idempotency-Key", hex.EncodeToString(key))
		switch status, text := send(request, timeout); status {
		case 200, 201:
			return json.Unmarshal([]byte(text), reply)
		case 0, 502, 503, 504:
			urls = append(urls[1:], urls[0])
			log.Printf("%s\ntrying %s", text, urls[0])
			time.Sleep(500 * time.Millisecond)
		case 404:
			return fmt.Errorf("%w: %s", errNotFound, text)
		default:
			return errors.New(text)
		}
	}
	return fmt.Errorf("the outcome of %s %s is unknown; run raftctl health", method, path)
}

// learn adds the address of a member, unless it is known.
func learn(address string) {
	url := strings.Split(urls[0], ":")[0] + "://" + address
	for _, known := range urls {
		if known == url {
			return
		}
	}
	urls = append(urls, url)
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	if len(os.Args) > 1 {
		urls = strings.Split(os.Args[1], ",")
	}
	changes := 1
	if len(os.Args) > 2 {
		var err error
		changes, err = strconv.Atoi(os.Args[2])
		check(err)
	}
	if file := os.Getenv("RAFTNODE_CA"); file != "" {
		pem, err := os.ReadFile(file)
		check(err)
		transport.TLSClientConfig = &tls.Config{RootCAs: x509.NewCertPool()}
		if !transport.TLSClientConfig.RootCAs.AppendCertsFromPEM(pem) {
			log.Fatalf("%s has no certificate; raftctl ca show prints it", file)
		}
	}

	// Learn the other members while this one is alive, and see who has the lock.
	var cluster struct {
		Members []struct {
			Address string `json:"client_address"`
		}
	}
	err := call("GET", "members", "", timeout, &cluster)
	if !errors.Is(err, errNotFound) { // An older cluster lacks both routes.
		check(err)
		for _, member := range cluster.Members {
			learn(member.Address)
		}
		var holder struct{ Token string }
		check(call("GET", "locks/jobs/cleanup", "", timeout, &holder))
		if holder.Token != "" {
			fmt.Println("holder: token", holder.Token)
		}
	}

	// The session expires after 30 minutes.
	var stored struct{ Revision string }
	check(call("PUT", "kv/sessions/user-42?ttl=30m", `{"name": "Ada"}`, timeout, &stored))
	var session struct{ Name string }
	check(call("GET", "kv/sessions/user-42", "", timeout, &session))
	fmt.Println("session:", session.Name)

	// The timeout is shorter than the TTL, so a retry still has its place in the queue.
	var lock struct{ Lease, Token string }
	check(call("POST", "locks/jobs/cleanup?ttl=30s&wait=20s", "", 25*time.Second, &lock))
	fmt.Println("locked: token", lock.Token)

	// The watch starts with the put above. Any member can continue it at Next.
	for position := stored.Revision; changes > 0; {
		var reply struct {
			Events []struct{ Type, Key string }
			Next   string
		}
		check(call("GET", "watch/sessions?prefix=user-&wait=2s&from="+position, "", timeout, &reply))
		// Renew the lease before the work. If the lock is lost, this ends the program.
		check(call("POST", "leases/"+lock.Lease, "", timeout, new(any)))
		for _, event := range reply.Events {
			fmt.Printf("change: %s %q\n", event.Type, event.Key)
			changes--
		}
		position = reply.Next
	}

	check(call("DELETE", "leases/"+lock.Lease, "", timeout, new(any)))
}
