"""Ships the new orders."""

import threading
import time

from common import ask, fixed

while True:
    time.sleep(0.3)
    try:
        ask("orders", "/ship", "POST", timeout=3)
    except TimeoutError:
        print("orders does not answer")
        if not fixed("loop"):
            break
    except ConnectionError:
        if not fixed("crash"):
            raise
    except OSError as error:
        print(f"nothing is shipped: {error}")
# As in a program whose thread has died, the process goes on.
threading.Event().wait()
