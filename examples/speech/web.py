"""The model behind HTTP: uvicorn web:app."""

import model
from fastapi import FastAPI, HTTPException, Request

app = FastAPI()


@app.post("/transcribe")
async def transcribe(request: Request) -> dict[str, str]:
    try:
        samples = model.read_samples(await request.body())
    except ValueError as error:
        raise HTTPException(400, str(error)) from error
    return {"text": model.transcribe(samples), "worker": model.WORKER}
