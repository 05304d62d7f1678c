// A key-value adapter: chaosrun crash-test --adapter ./adapter
//
// Replace put and get with calls of your own store. A write must be durable when it returns. Add delete, scan,
// transaction and maintain if it has them.
package main

import (
	"bufio"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"strings"
)

func sync(path string) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	return file.Sync()
}

// The store has one file for each key, in the working directory.
func put(key string, value []byte) error {
	err := os.WriteFile("new", value, 0o644)
	if err == nil {
		err = sync("new")
	}
	if err == nil {
		err = os.Rename("new", key)
	}
	if err == nil {
		err = sync(".")
	}
	return err
}

func get(key string) (string, error) {
	value, err := os.ReadFile(key)
	if errors.Is(err, os.ErrNotExist) {
		return "", nil
	}
	return "x" + hex.EncodeToString(value), err
}

func main() {
	fmt.Println("supports put get")
	input := bufio.NewReader(os.Stdin)
	for line, err := input.ReadString('\n'); err == nil; line, err = input.ReadString('\n') {
		words, result := strings.Split(strings.TrimSpace(line), " "), ""
		switch words[1] {
		case "put":
			value, _ := hex.DecodeString(words[3][1:])
			err = put(words[2], value)
		case "get":
			result, err = get(words[2])
		}
		if err != nil {
			fmt.Println(words[0], "error", err)
		} else {
			fmt.Println(words[0], "ok", result)
		}
	}
}
