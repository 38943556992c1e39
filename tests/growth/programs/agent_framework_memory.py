"""Checks the default Redis memory of Microsoft's Agent Framework through a follower.

With the argument `turns`, agents store and recall messages until standard input closes."""

import asyncio
import os
import sys
from typing import Any

from agent_framework import Agent, BaseChatClient, ChatResponse, Message
from agent_framework.exceptions import IntegrationInvalidRequestException
from agent_framework_redis import RedisContextProvider
from program_checks import expect, run_cases, turns
from redis import RedisError
from redisvl.exceptions import RedisVLError

FOLLOWER_URL = os.environ["FOLLOWER_URL"]
REPLY = "Noted"
# Connections belong to an event loop, so all calls share one loop.
RUNNER = asyncio.Runner()


class RecordingModel(BaseChatClient):
    """Replaces the language model, and records the messages of the last prompt."""

    prompt: list[str]

    async def _inner_get_response(self, *, messages: Any, **_: Any) -> ChatResponse:
        self.prompt = [message.text for message in messages]
        return ChatResponse(messages=[Message(role="assistant", contents=[REPLY])])


class Assistant:
    def __init__(self, user: str, url: str = FOLLOWER_URL) -> None:
        self.model = RecordingModel()
        self.memory = RedisContextProvider(redis_url=url, user_id=user)
        self.agent = Agent(client=self.model, context_providers=[self.memory])

    def say(self, text: str) -> list[str]:
        """Runs the agent in a new session, and returns the memories that the model has received, in their order."""
        expect(RUNNER.run(self.run(text)), REPLY)
        heading = self.memory.context_prompt + "\n"
        return [line for it in self.model.prompt if it.startswith(heading) for line in it.removeprefix(heading).splitlines()]

    async def run(self, text: str) -> str:
        return (await self.agent.run(text)).text

    def stored(self) -> list[str]:
        """Returns all messages of the user, sorted."""
        return sorted(it["content"] for it in RUNNER.run(self.memory.search_all(page_size=7)) if it["role"] == "user")


def the_agent_recalls_only_the_messages_of_its_user() -> None:
    # redis-py 8 defaults to RESP3.
    for user, url in [("u-1", FOLLOWER_URL), ("u-2", f"{FOLLOWER_URL}?protocol=2")]:
        expect(Assistant(user, url).say("My cat is called Tom"), [])
        expect(Assistant(f"{user}0", url).say("My cat is called Kit"), [])
        # Each new provider compares its schema with the reply of FT.INFO.
        assistant = Assistant(user, url)
        expect(assistant.say("Describe the cats"), ["My cat is called Tom"])
        expect(assistant.stored(), ["Describe the cats", "My cat is called Tom"])


def the_agent_recalls_the_best_matches_first() -> None:
    assistant = Assistant("ranks")
    ranked = ["Likes green tea", "Likes green apples", "Likes tea"]
    # The provider requests ten matches, which is fewer than the messages that contain "tea".
    facts = [*(f"Bought tea in shop {number} last winter" for number in range(20)), *reversed(ranked)]
    for fact in facts:
        assistant.say(fact)
    expect(assistant.stored(), sorted(facts))
    recalled = assistant.say("Is there any green tea left?")
    expect((len(recalled), recalled[:3]), (10, ranked))


def the_agent_accepts_text_as_people_write_it() -> None:
    # The provider sends every word of a message as an alternative, including stop words and punctuation.
    questions = {
        "Ich wohne in Österreich": "Wie ist österreich im Mai?",
        "Bought a jacket": "Where's the men's jacket (XL)? It was $5, 100% new! <3 a/b = x@y.z \\ _ * 3.5 -1 — “so” 😀 你好。",
        "Plays chess": " ".join(f"word{number}" for number in range(500)) + " chess",
    }
    for fact, question in questions.items():
        assistant = Assistant(fact)
        assistant.say(fact)
        expect(assistant.say(question), [fact])
    # A message without any searchable word must not fail the agent's run.
    for text in ["is it the", "...", "😀"]:
        assistant.say(text)


CASES = [the_agent_recalls_only_the_messages_of_its_user, the_agent_recalls_the_best_matches_first, the_agent_accepts_text_as_people_write_it]


def take_turns() -> None:
    """Two agents use different nodes. In each turn, one agent stores a message, and the other agent must recall it as the best match."""
    assistants = [Assistant("turns", url) for url in [os.environ["REDIS_URL"], FOLLOWER_URL]]
    acknowledged = []
    for turn in turns():
        fact, question = f"Expects parcel p{turn}", f"Is parcel p{turn} there"
        try:
            assistants[turn % 2].say(fact)
            acknowledged.append(fact)
            expect(assistants[1 - turn % 2].say(question)[:1], [fact])
            acknowledged.append(question)
        except (RedisError, RedisVLError, IntegrationInvalidRequestException) as error:
            # The outcome of a failed write is unknown, so the turn is not repeated.
            print(f"turn {turn} has failed: {error!r}")
            continue
        print(f"done {turn}")
    for assistant in assistants:
        expect(set(acknowledged) - set(assistant.stored()), set())
    assert acknowledged, "the agents have stored no message"
    print(f"Agent Framework has kept all {len(acknowledged)} acknowledged messages")


if __name__ == "__main__":
    with RUNNER:
        if "turns" in sys.argv:
            take_turns()
        else:
            sys.exit(run_cases(CASES))
