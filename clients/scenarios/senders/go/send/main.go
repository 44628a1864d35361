// `send CLIENT KEY...`, as the README of the scenarios describes it.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"time"

	"baton"
)

func post(url string) error {
	response, err := (&http.Client{Timeout: 2 * time.Second}).Post(url, "", nil)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	switch response.StatusCode {
	case http.StatusOK:
		return json.NewDecoder(response.Body).Decode(new([]int))
	case http.StatusMisdirectedRequest:
		return baton.ErrNotOwner
	}
	return errors.New(response.Status)
}

func main() {
	router, err := baton.NewRouter(os.Getenv("GROUP"), baton.RouterOptions{})
	if err != nil {
		panic(err)
	}
	for _, key := range os.Args[2:] {
		isRefused := key == "refused"
		err := router.Call(context.Background(), key, func(address string) error {
			if isRefused {
				address, isRefused = os.Getenv("CLOSED"), false
			}
			return post("http://" + address + "/" + key)
		})
		if err == nil {
			fmt.Println("ok", key)
		} else {
			fmt.Println("failed", key, err)
		}
	}
}
