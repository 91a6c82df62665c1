// Calls the service Speech through its queue: client BALANCER FILE
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"google.golang.org/grpc"

	"client/speech"
)

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: client BALANCER FILE")
	}
	wav, err := os.ReadFile(os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	balancer, err := grpc.Dial(os.Args[1], grpc.WithInsecure())
	if err != nil {
		log.Fatal(err)
	}
	err = withSlot(balancer, "Speech", time.Minute, func(address string) error {
		member, err := grpc.Dial(address, grpc.WithInsecure())
		if err != nil {
			return err
		}
		defer member.Close()
		answer, err := speech.NewSpeechClient(member).Transcribe(context.Background(), &speech.Audio{Wav: wav})
		if err == nil {
			fmt.Printf("%s: %s\n", answer.Worker, answer.Text)
		}
		return err
	})
	if err != nil {
		log.Fatal(err)
	}
}
