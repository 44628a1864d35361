package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log"
	"net"
	"net/http"
	"os"
	"strconv"
	"time"

	"baton"
)

func serve(ctx context.Context, port string) error {
	s, err := openStore(os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	listener, err := net.Listen("tcp", "127.0.0.1:"+port)
	if err != nil {
		return err
	}
	worker := baton.Warm[*counter]{
		Prepare: func(ctx context.Context, upcoming *baton.Upcoming) (*counter, error) {
			return load(ctx, s, upcoming.Key())
		},
		Work: own,
	}
	member, err := worker.Join(ctx, baton.Options{Group: group, Keys: true, Address: listener.Addr().String()})
	if err != nil {
		return err
	}
	http.HandleFunc("POST /count", func(w http.ResponseWriter, r *http.Request) { handleCount(member, w, r) })
	server := &http.Server{ReadTimeout: 3 * time.Second, IdleTimeout: time.Minute}
	go func() {
		if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
			log.Fatal(err)
		}
	}()

	// After SIGTERM, keep serving until the member has left. Then finish the last responses.
	err = member.Wait()
	shutdownCtx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	return errors.Join(err, server.Shutdown(shutdownCtx))
}

type countResponse struct {
	Key        string `json:"key"`
	Count      int64  `json:"count"`
	Token      int64  `json:"token"`
	StartedMs  int64  `json:"started_ms"`
	FinishedMs int64  `json:"finished_ms"`
}

func handleCount(member *baton.Member, w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	delayMs, err := strconv.ParseUint(cmp.Or(query.Get("delay_ms"), "0"), 10, 32)
	if err != nil {
		http.Error(w, "delay_ms must be a non-negative integer", http.StatusBadRequest)
		return
	}
	response := countResponse{Key: query.Get("key")}
	err = baton.Serve(member, response.Key, func(tenant *baton.Guard, c *counter) (err error) {
		response.StartedMs = time.Now().UnixMilli()
		time.Sleep(time.Duration(delayMs) * time.Millisecond) // Simulates slow work.
		response.Count, err = c.increment(r.Context(), tenant)
		response.Token = tenant.Token()
		response.FinishedMs = time.Now().UnixMilli()
		return err
	})
	switch {
	case errors.Is(err, baton.ErrNotOwner) || errors.Is(err, baton.ErrLost):
		// Nothing was written, so the router may retry.
		http.Error(w, err.Error(), http.StatusMisdirectedRequest)
	case err != nil:
		http.Error(w, err.Error(), http.StatusInternalServerError)
	default:
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(response)
	}
}
